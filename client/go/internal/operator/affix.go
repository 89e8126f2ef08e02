package operator

import (
	"cmp"
	"slices"
	"sort"
	"strings"
)

// Prefixes is a sorted list in which no text starts with another.
type Prefixes []string

// NewPrefixes takes ownership of texts.
func NewPrefixes(texts []string) Prefixes {
	slices.Sort(texts)
	return withoutExtensions(texts, strings.HasPrefix)
}

// Match reports whether a text starts with one of the prefixes. Only the last one that does not sort after it can.
func (p Prefixes) Match(text string) bool {
	after := sort.Search(len(p), func(i int) bool { return p[i] > text })
	return after > 0 && strings.HasPrefix(text, p[after-1])
}

// Suffixes is a list, sorted by bytes from the end, in which no text ends with another.
type Suffixes []string

// NewSuffixes takes ownership of texts.
func NewSuffixes(texts []string) Suffixes {
	slices.SortFunc(texts, compareBackwards)
	return withoutExtensions(texts, strings.HasSuffix)
}

// Match reports whether a text ends with one of the suffixes.
func (s Suffixes) Match(text string) bool {
	if len(s) == 1 {
		return strings.HasSuffix(text, s[0])
	}
	after := sort.Search(len(s), func(i int) bool { return compareBackwards(s[i], text) > 0 })
	return after > 0 && strings.HasSuffix(text, s[after-1])
}

func withoutExtensions(sorted []string, extends func(text, affix string) bool) []string {
	kept := sorted[:0]
	for _, text := range sorted {
		if len(kept) == 0 || !extends(text, kept[len(kept)-1]) {
			kept = append(kept, text)
		}
	}
	return kept
}

func compareBackwards(a, b string) int {
	for i := 1; i <= min(len(a), len(b)); i++ {
		if order := cmp.Compare(a[len(a)-i], b[len(b)-i]); order != 0 {
			return order
		}
	}
	return cmp.Compare(len(a), len(b))
}

// ContainsAny reports whether a text contains one of the parts.
func ContainsAny(text string, parts Prefixes) bool {
	const fewParts = 16
	if len(parts) <= fewParts {
		for _, part := range parts {
			if strings.Contains(text, part) {
				return true
			}
		}
		return false
	}
	// A clause can have 100,000 values, so search them at each position instead.
	for start := range len(text) + 1 {
		if parts.Match(text[start:]) {
			return true
		}
	}
	return false
}

package operator

import (
	"cmp"
	"strings"
)

// Version is a semantic version without build metadata. Missing numbers are 0.
type Version struct {
	numbers    [6]uint64
	prerelease string
}

// ParseVersion reads a whole or partial version. A lenient one has up to six numbers, which may have leading zeros.
func ParseVersion(text string, lenient bool) (version Version, ok bool) {
	if text != "" && (text[0] == 'v' || text[0] == 'V') {
		text = text[1:]
	}
	numbers := version.numbers[:3]
	if lenient {
		numbers = version.numbers[:]
	}
	for i := range numbers {
		end := 0
		for end < len(text) && isDigit(text[end]) {
			end++
		}
		if numbers[i], ok = parseDigits(text[:end]); !ok || !lenient && hasLeadingZero(text[:end]) {
			return version, false
		}
		if text = text[end:]; text == "" {
			return version, true
		}
		if text[0] != '.' {
			version.prerelease, ok = parseSuffix(text)
			return version, ok
		}
		text = text[1:]
	}
	return version, false
}

// parseSuffix reads "-prerelease", "+build" or both.
func parseSuffix(text string) (prerelease string, ok bool) {
	text, build, hasBuild := strings.Cut(text, "+")
	if hasBuild && !areIdentifiers(build, false) {
		return "", false
	}
	if text == "" {
		return "", true
	}
	return text[1:], text[0] == '-' && areIdentifiers(text[1:], true)
}

func areIdentifiers(text string, isPrerelease bool) bool {
	for more := true; more; {
		var id string
		id, text, more = strings.Cut(text, ".")
		if id == "" || isPrerelease && isDigits(id) && hasLeadingZero(id) {
			return false
		}
		for i := range len(id) {
			if isLetter := (id[i]|0x20)-'a' < 26; !isLetter && !isDigit(id[i]) && id[i] != '-' {
				return false
			}
		}
	}
	return true
}

// Compare orders versions as semver.org does.
func (v *Version) Compare(other *Version) int {
	for i, number := range v.numbers {
		if number != other.numbers[i] {
			return cmp.Compare(number, other.numbers[i])
		}
	}
	ours, theirs := v.prerelease, other.prerelease
	if ours == "" || theirs == "" {
		return cmp.Compare(len(theirs), len(ours))
	}
	for ours != "" && theirs != "" {
		var a, b string
		a, ours, _ = strings.Cut(ours, ".")
		b, theirs, _ = strings.Cut(theirs, ".")
		if order := compareIdentifiers(a, b); order != 0 {
			return order
		}
	}
	return cmp.Compare(len(ours), len(theirs))
}

func compareIdentifiers(a, b string) int {
	switch aIsNumber, bIsNumber := isDigits(a), isDigits(b); {
	case aIsNumber && bIsNumber && len(a) != len(b):
		return cmp.Compare(len(a), len(b))
	case aIsNumber && !bIsNumber:
		return -1
	case bIsNumber && !aIsNumber:
		return 1
	}
	return cmp.Compare(a, b)
}

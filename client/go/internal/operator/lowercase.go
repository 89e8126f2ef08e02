package operator

import (
	_ "embed"
	"encoding/json"
	"sort"
	"sync"
	"unicode/utf8"
)

// A copy of client/conformance/lowercase.json. Package unicode would give results that depend on the Go version.
//
//go:embed lowercase.json
var lowercaseJSON []byte

type lowercaseTable struct {
	Expansions [][]rune  // from, to...
	Runs       [][4]rune // first, last, step, delta
}

var lowercase = sync.OnceValue(func() (table lowercaseTable) {
	if err := json.Unmarshal(lowercaseJSON, &table); err != nil {
		panic(err)
	}
	return table
})

// AppendLowercase appends the form of a text that ignore_case compares.
func AppendLowercase(to []byte, text string) []byte {
	for _, r := range text {
		switch {
		case 'A' <= r && r <= 'Z':
			to = append(to, byte(r)|0x20)
		case r < utf8.RuneSelf:
			to = append(to, byte(r))
		default:
			to = lowercase().append(to, r)
		}
	}
	return to
}

func (t lowercaseTable) append(to []byte, r rune) []byte {
	for _, expansion := range t.Expansions {
		if expansion[0] == r {
			for _, lower := range expansion[1:] {
				to = utf8.AppendRune(to, lower)
			}
			return to
		}
	}
	if at := sort.Search(len(t.Runs), func(i int) bool { return t.Runs[i][1] >= r }); at < len(t.Runs) {
		if first, step, delta := t.Runs[at][0], t.Runs[at][2], t.Runs[at][3]; r >= first && (r-first)%step == 0 {
			r += delta
		}
	}
	return utf8.AppendRune(to, r)
}

package operator

import (
	"errors"
	"slices"
)

const (
	stateMatched = 0
	stateFailed  = 1
	statesMax    = 1 << 16
)

// Automaton is a regular expression that a node compiled to a table. See "Pattern tables" in docs/internals/streams.md.
type Automaton struct {
	Starts  []uint32 // the first code point of each range
	Letters []uint32 // the column of each range
	Table   []uint32
	Width   uint32
	Start   uint32
}

// Check ensures that Accepts stays within the table.
func (a *Automaton) Check() error {
	if len(a.Starts) == 0 || a.Starts[0] != 0 || len(a.Letters) != len(a.Starts) {
		return errors.New("invalid alphabet")
	}
	for i := 1; i < len(a.Starts); i++ {
		if a.Starts[i] <= a.Starts[i-1] {
			return errors.New("unsorted alphabet")
		}
	}
	if a.Width == 0 || slices.Max(a.Letters) >= a.Width-1 || uint32(len(a.Table))%a.Width != 0 {
		return errors.New("invalid table width")
	}
	if rows := uint32(len(a.Table)) / a.Width; rows < 2 || rows > statesMax || max(a.Start, slices.Max(a.Table)) >= rows {
		return errors.New("invalid state")
	}
	return nil
}

// Accepts reports whether the text has a match.
func (a *Automaton) Accepts(text string) bool {
	state := a.Start
	for _, r := range text {
		if state <= stateFailed {
			break
		}
		at, isStart := slices.BinarySearch(a.Starts, uint32(r))
		if !isStart {
			at--
		}
		state = a.Table[state*a.Width+a.Letters[at]]
	}
	return a.Table[state*a.Width+a.Width-1] == stateMatched
}

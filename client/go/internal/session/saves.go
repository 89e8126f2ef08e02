package session

import "time"

const (
	saveGap      = time.Second
	doublingsMax = 6
)

// saves decides when to write the cache: one write at a time, at most one per second, and less often after failures.
type saves struct {
	isOn      bool
	isDue     bool
	isWriting bool
	hasBegun  bool
	last      time.Duration
	failures  int
}

func (s *saves) saved(ok bool) {
	s.isWriting = false
	if ok {
		s.failures = 0
	} else {
		s.isDue = true
		s.failures++
	}
}

// begin reports whether to write now.
func (s *saves) begin(now time.Duration) bool {
	if s.wakeAt() > now {
		return false
	}
	s.isDue, s.isWriting, s.hasBegun, s.last = false, true, true, now
	return true
}

func (s *saves) wakeAt() time.Duration {
	switch {
	case !s.isOn || !s.isDue || s.isWriting:
		return Never
	case !s.hasBegun:
		return 0
	}
	return s.last + saveGap<<min(s.failures, doublingsMax)
}

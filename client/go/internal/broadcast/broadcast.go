// Package broadcast wakes every goroutine that waits for a change.
package broadcast

import (
	"context"
	"sync"
)

// Signal is ready to use as a zero value.
type Signal struct {
	mu   sync.Mutex
	next chan struct{}
}

// Notify wakes the current waiters.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}

// Until checks a condition now and after each Notify. It fails with the context's cause.
func (s *Signal) Until(ctx context.Context, condition func() bool) error {
	for {
		// Subscribing first ensures that a change during the check is not missed.
		next := s.subscribe()
		if condition() {
			return nil
		}
		select {
		case <-next:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (s *Signal) subscribe() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Nudge is a wake-up call for one goroutine. Make it with a capacity of 1.
type Nudge chan struct{}

// Send never blocks.
func (n Nudge) Send() {
	select {
	case n <- struct{}{}:
	default:
	}
}

package pennon

import (
	"context"
	"runtime/debug"
	"slices"
	"sync"

	"pennon/internal/live"
)

// Change lists the flags, sorted, that changed directly or through a segment or prerequisite.
type Change struct {
	Version uint64
	Flags   []string
}

// OnChange calls back after flags change, until you call the returned function or close the client.
//
// Each callback has its own goroutine. A slow one delays nothing else, and gets later changes merged. A panic is logged.
func (c *Client) OnChange(callback func(Change)) (unsubscribe func()) {
	last := c.held.Load()
	return c.subscribe(func() {
		before, now := last, c.held.Load()
		if now == before {
			return
		}
		last = now
		if flags := now.ChangedSince(before); len(flags) > 0 {
			callback(Change{Version: now.Version, Flags: flags})
		}
	})
}

// OnFreshness is like OnChange, for when the snapshot becomes fresh or stale.
func (c *Client) OnFreshness(callback func(fresh bool)) (unsubscribe func()) {
	last := c.Status().Fresh
	return c.subscribe(func() {
		if fresh := c.Status().Fresh; fresh != last {
			last = fresh
			callback(fresh)
		}
	})
}

// OnStatus is like OnChange, for when Ready, Fresh, TokenRejected or NeedsUpgrade changes.
func (c *Client) OnStatus(callback func(Status)) (unsubscribe func()) {
	last := c.Status()
	return c.subscribe(func() {
		before, now := last, c.Status()
		last = now
		if now.Ready != before.Ready || now.Fresh != before.Fresh || now.TokenRejected != before.TokenRejected ||
			!slices.Equal(now.NeedsUpgrade, before.NeedsUpgrade) {
			callback(now)
		}
	})
}

// subscribe runs check whenever something may have changed. Comparing states needs no queue that could overflow.
func (c *Client) subscribe(check func()) (unsubscribe func()) {
	ctx, cancel := context.WithCancel(c.lifetime)
	guarded := func() (isDone bool) {
		defer func() {
			if cause := recover(); cause != nil {
				c.shared.Logger.Error("a callback panicked", "panic", cause, "stack", string(debug.Stack()))
			}
		}()
		if ctx.Err() == nil {
			check()
		}
		return ctx.Err() != nil
	}
	if c.subscribers != nil {
		c.subscribers.add(guarded)
	} else {
		go c.shared.Changed.Until(ctx, guarded)
	}
	return cancel
}

// subscribers are the callbacks of a test client, which run before a setter returns.
type subscribers struct {
	mu           sync.Mutex
	checks       []func() bool
	isDelivering bool
	isPending    bool
}

func (s *subscribers) add(check func() bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checks = append(s.checks, check)
}

// deliver leaves the work to a call that is already running, so that a callback can set flags.
func (s *subscribers) deliver() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isPending = true; s.isDelivering {
		return
	}
	for s.isDelivering = true; s.isPending; {
		s.isPending = false
		s.runUnlocked(s.checks)
	}
	s.isDelivering = false
}

func (s *subscribers) runUnlocked(checks []func() bool) {
	s.mu.Unlock()
	defer s.mu.Lock()
	for _, check := range checks {
		check()
	}
}

func init() {
	live.NewTestClient = func(shared *live.Shared, stalePolicy string) (any, func()) {
		c := newClient(shared, StalePolicy(stalePolicy), ExposuresAutomatic)
		c.environment = "test"
		c.subscribers = &subscribers{}
		return c, c.subscribers.deliver
	}
}

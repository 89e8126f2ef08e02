// Package review evaluates proposed changes beside the served flags, and counts the results (docs/internals/streams.md).
package review

import (
	"slices"
	"sync/atomic"
	"time"

	"pennon/internal/eval"
	"pennon/internal/wire"
)

const (
	proposalsMax = 8
	leaseMax     = 30 * time.Second
)

// Proposals is ready to use as a zero value. Only one goroutine may call Receive, Expire and TakeCounts.
type Proposals struct {
	active atomic.Pointer[[]*proposal] // oldest first; nil if there are none; copied on write
}

type proposal struct {
	id           string
	expiresAt    time.Duration
	single, bulk map[string]*comparison // by flag key
}

// Any is all that a read costs without a review.
func (p *Proposals) Any() bool { return p.active.Load() != nil }

func (p *Proposals) list() []*proposal {
	if active := p.active.Load(); active != nil {
		return *active
	}
	return nil
}

// Receive starts, renews or ends a proposal. held is the snapshot at the time of the message.
func (p *Proposals) Receive(data []byte, held *eval.Snapshot, now time.Duration) error {
	m, err := wire.DecodeProposal(data)
	if err != nil {
		return err
	}
	p.Expire(now)
	expiresAt := now + min(m.Lease, leaseMax)
	for _, known := range p.list() {
		if known.id == m.ID {
			known.expiresAt = expiresAt
			p.Expire(now) // A lease of 0 ends it.
			return nil
		}
	}
	if m.Lease == 0 || len(m.Flags) == 0 {
		return nil
	}
	proposed, err := held.WithChanges(m.Upserts, m.Removals)
	if err != nil {
		return err
	}
	added := &proposal{m.ID, expiresAt, comparisons(m.Flags, held, proposed), comparisons(m.Flags, held, proposed)}
	active := append(slices.Clone(p.list()), added)
	if len(active) > proposalsMax {
		active = slices.Delete(active, 0, 1)
	}
	p.active.Store(&active)
	return nil
}

// Expire drops the proposals whose lease has ended, with their counts.
func (p *Proposals) Expire(now time.Duration) {
	active := slices.DeleteFunc(slices.Clone(p.list()), func(one *proposal) bool { return one.expiresAt <= now })
	if len(active) == 0 {
		p.active.Store(nil)
	} else {
		p.active.Store(&active)
	}
}

// Read counts a read of one flag.
func (p *Proposals) Read(flag string, subject eval.Subject, env *eval.Env) {
	for _, one := range p.list() {
		if c := one.single[flag]; c != nil {
			c.read(subject, env)
		}
	}
}

// ReadAll counts a read of all flags.
func (p *Proposals) ReadAll(subject eval.Subject, env *eval.Env) {
	for _, one := range p.list() {
		for _, c := range one.bulk {
			c.read(subject, env)
		}
	}
}

// TakeCounts returns the counts since the last call, and restarts the sampling.
func (p *Proposals) TakeCounts() (counts []Count) {
	for _, one := range p.list() {
		for flag := range one.single {
			counts = append(counts, one.single[flag].take(one.id, flag, false)...)
			counts = append(counts, one.bulk[flag].take(one.id, flag, true)...)
		}
	}
	return counts
}

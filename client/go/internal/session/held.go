package session

import (
	"slices"
	"time"

	"pennon/internal/eval"
	"pennon/internal/wire"
)

// ageUnknown is longer than any staleness bound.
const ageUnknown = 2 * wire.DurationMax

// proof bounds the age of a snapshot: it was at most freshAge old at some time after sentAtEarliest.
type proof struct {
	sentAtEarliest time.Duration
	freshAge       time.Duration
}

func (p proof) age(now time.Duration) time.Duration {
	return max(now-p.sentAtEarliest, 0) + p.freshAge
}

// freshUntil returns the last instant at which the age is within a bound, or 0 if it never is.
func (p proof) freshUntil(bound time.Duration) time.Duration {
	if p.freshAge > bound {
		return 0
	}
	return p.sentAtEarliest + bound - p.freshAge
}

func (p proof) fresher(other proof) proof {
	if other.sentAtEarliest-other.freshAge > p.sentAtEarliest-p.freshAge {
		return other
	}
	return p
}

// Held is a snapshot and what is known about its age. It never changes once it is published.
type Held struct {
	*eval.Snapshot
	// ClusterID is empty if it is not known which cluster the snapshot is from.
	ClusterID string
	// EnvironmentBound is the environment's staleness bound, which the client's own may shorten.
	EnvironmentBound time.Duration
	// Readable is the last version at which no flag was blocked.
	Readable uint64
	// Visibility is nil while it is unknown.
	Visibility *wire.Visibility

	bound time.Duration
	proof proof
}

// Fixed holds a snapshot that stays fresh or stale, for tests of applications.
func Fixed(snapshot *eval.Snapshot, isFresh bool, now time.Duration) *Held {
	if isFresh {
		return &Held{Snapshot: snapshot, bound: wire.DurationMax, proof: proof{sentAtEarliest: now}}
	}
	return &Held{Snapshot: snapshot, proof: proof{freshAge: ageUnknown}}
}

// Age returns an upper bound on the snapshot's age. It is not known for a cache or bootstrap data.
func (h *Held) Age(now time.Duration) (age time.Duration, isKnown bool) {
	return h.proof.age(now), h.IsConfirmed()
}

// ChangedSince returns the flags, sorted, that may evaluate differently than in before, which may be nil.
func (h *Held) ChangedSince(before *Held) []string {
	if before == nil {
		return h.Snapshot.ChangedSince(nil)
	}
	flags := h.Snapshot.ChangedSince(before.Snapshot)
	if h.IsConfirmed() && !before.IsConfirmed() { // A cached snapshot got no $host.
		flags = append(flags, h.FlagsNaming("$host")...)
		slices.Sort(flags)
	}
	return slices.Compact(flags)
}

// IsConfirmed reports whether a node has sent or confirmed the snapshot.
func (h *Held) IsConfirmed() bool { return h.proof.freshAge != ageUnknown }

// IsFresh reports whether the age is within the staleness bound.
func (h *Held) IsFresh(now time.Duration) bool { return h.proof.age(now) <= h.bound }

func (h Held) withSnapshot(snapshot *eval.Snapshot) *Held {
	if h.Snapshot = snapshot; len(snapshot.Blocked) == 0 {
		h.Readable = snapshot.Version
	}
	return &h
}

func (h Held) withVisibility(visibility *wire.Visibility) *Held {
	h.Visibility = visibility
	return &h
}

func (h Held) withProof(p proof) *Held {
	h.proof = p
	return &h
}

// withBound takes the environment's bound, and the client's own or 0.
func (h Held) withBound(environment, own time.Duration) *Held {
	h.EnvironmentBound, h.bound = environment, environment
	if own > 0 {
		h.bound = min(environment, own)
	}
	return &h
}

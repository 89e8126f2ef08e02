// Package live runs a client's background goroutines, and holds what they share with evaluations.
package live

import (
	"log/slog"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"pennon/internal/broadcast"
	"pennon/internal/eval"
	"pennon/internal/events"
	"pennon/internal/session"
)

// unusableNamesMax bounds the warnings about attributes.
const unusableNamesMax = 256

// Status is what the background goroutines report.
type Status struct {
	session.Status
	EndpointURL  string
	CacheWarning error
}

// Shared is read without a lock.
type Shared struct {
	Held     atomic.Pointer[session.Held] // nil before the first snapshot
	Env      eval.Env
	Recorder *events.Recorder
	Logger   *slog.Logger
	unusable atomic.Pointer[map[string]bool]

	Status atomic.Pointer[Status]
	// Changed is notified after Held or Status changes, and when the snapshot turns stale.
	Changed broadcast.Signal
}

// NewShared starts without a snapshot.
func NewShared(capacity int, logger *slog.Logger) *Shared {
	s := &Shared{Recorder: events.NewRecorder(capacity), Logger: logger}
	s.Env = eval.Env{NowMillis: func() int64 { return time.Now().UnixMilli() }, Unusable: s.warnOnce}
	s.unusable.Store(&map[string]bool{})
	s.Status.Store(&Status{})
	return s
}

func (s *Shared) warnOnce(name string) {
	for {
		known := s.unusable.Load()
		if (*known)[name] || len(*known) >= unusableNamesMax {
			return
		}
		more := maps.Clone(*known)
		more[strings.Clone(name)] = true
		if s.unusable.CompareAndSwap(known, &more) {
			s.Logger.Warn("ignoring an attribute, or items of it, that rules cannot use", "attribute", name)
			return
		}
	}
}

// NewTestClient lets package pennontest make a *pennon.Client on a Shared. deliver runs the client's callbacks.
var NewTestClient func(shared *Shared, stalePolicy string) (client any, deliver func())

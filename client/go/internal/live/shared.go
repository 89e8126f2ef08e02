// Package live runs a client's background goroutines, and holds what they share with evaluations.
package live

import (
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"pennon/internal/broadcast"
	"pennon/internal/eval"
	"pennon/internal/events"
	"pennon/internal/review"
	"pennon/internal/session"
	"pennon/internal/usage"
)

// loggedNamesMax bounds the warnings about attributes, and those about flags and applications.
const loggedNamesMax = 256

// Status is what the background goroutines report.
type Status struct {
	session.Status
	EndpointURL  string
	CacheWarning error
}

// Shared is read without a lock.
type Shared struct {
	Held     atomic.Pointer[session.Held] // nil before the first snapshot
	Recorder *events.Recorder
	Counts   *usage.Counts
	Logger   *slog.Logger
	Reads    *ReadLog // only in a test client

	Proposals review.Proposals
	// ChecksAge makes every getter read the clock: for the stale policy, or for WarnIfClosed. It is one field, so that
	// the warning adds no check to the reads of a running client.
	ChecksAge atomic.Bool

	isClosed, isCloseLogged atomic.Bool
	isStalePinLogged        atomic.Bool

	env, envWithHost   eval.Env
	loggedAttributes   loggedNames
	loggedFlags        loggedNames
	loggedApplications loggedNames

	Status atomic.Pointer[Status]
	// Changed is notified after Held or Status changes, and when the snapshot turns stale.
	Changed broadcast.Signal
}

// NewShared starts without a snapshot.
func NewShared(capacity int, logger *slog.Logger) *Shared {
	s := &Shared{Recorder: events.NewRecorder(capacity), Counts: usage.NewCounts(), Logger: logger}
	s.env = eval.Env{NowMillis: func() int64 { return time.Now().UnixMilli() }, Unusable: s.warnOfAttribute}
	s.envWithHost = s.env
	s.loggedAttributes.Store(&map[string]bool{})
	s.loggedFlags.Store(&map[string]bool{})
	s.loggedApplications.Store(&map[string]bool{})
	s.Status.Store(&Status{})
	return s
}

// Env returns what evaluations on a snapshot need. A cached one gets no $host: its canary rule may be what crashed the
// previous process.
func (s *Shared) Env(held *session.Held) *eval.Env {
	if held.IsConfirmed() {
		return &s.envWithHost
	}
	return &s.env
}

// EnvWithoutHost is for evaluations on behalf of a browser.
func (s *Shared) EnvWithoutHost() *eval.Env { return &s.env }

// WarnOfApplication logs, once per name, that a page gets no flags.
func (s *Shared) WarnOfApplication(name string) {
	if name = usage.Cut(name); s.loggedApplications.add(name) {
		s.Logger.Warn(fmt.Sprintf("returning no browser flags: no browser token of this environment has the application %q", name))
	}
}

// WarnOfStalePin logs once per client.
func (s *Shared) WarnOfStalePin() {
	// The load comes first, so that later reads write to no shared memory.
	if !s.isStalePinLogged.Load() && !s.isStalePinLogged.Swap(true) {
		s.Logger.Warn("a pin is older than the staleness bound: it follows kill switches but no other change; pin for each request instead of keeping one")
	}
}

// WarnOfDefault logs, once per flag, that an error gave the caller its default.
func (s *Shared) WarnOfDefault(flag string, result usage.Result) {
	if flag = usage.Cut(flag); !s.loggedFlags.add(flag) {
		return
	}
	cause := "was not found; check its key, and that it is not archived and has a policy in this environment"
	if result == usage.WrongType {
		cause = "has a value of another type; use the getter for its type"
	}
	s.Logger.Warn(fmt.Sprintf("returning the default: flag %q %s", strings.Clone(flag), cause))
}

func (s *Shared) warnOfAttribute(name string) {
	if s.loggedAttributes.add(name) {
		s.Logger.Warn("ignoring an attribute, or items of it, that rules cannot use", "attribute", name)
	}
}

// loggedNames is a bounded set that is copied on write.
type loggedNames struct {
	atomic.Pointer[map[string]bool]
}

// add reports whether the name is new and there was room for it.
func (l *loggedNames) add(name string) bool {
	for {
		known := l.Load()
		if (*known)[name] || len(*known) >= loggedNamesMax {
			return false
		}
		more := maps.Clone(*known)
		more[strings.Clone(name)] = true
		if l.CompareAndSwap(known, &more) {
			return true
		}
	}
}

// NewTestClient lets package pennontest make a *pennon.Client on a Shared. deliver runs the client's callbacks.
var NewTestClient func(shared *Shared, stalePolicy string) (client any, deliver func())

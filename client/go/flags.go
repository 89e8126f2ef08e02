package pennon

import (
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	"pennon/internal/clock"
	"pennon/internal/eval"
	"pennon/internal/host"
	"pennon/internal/live"
	"pennon/internal/rawjson"
	"pennon/internal/session"
)

// Subject is whom a flag is evaluated for. You can keep one and use it from many goroutines, if none changes its map.
type Subject struct {
	// Key identifies the subject in targets, rollouts and exposures.
	Key string
	// Attributes are what rules compare: strings, booleans, numbers, times, and slices of them. Maps and structs have
	// dotted names. A type with MarshalJSON, MarshalText or String has that form. Other values are missing, and logged once.
	Attributes map[string]any
}

// KeyOf converts an id to a subject key as the clients of other languages do. It accepts strings, whole numbers,
// UTF-8 bytes, and types with their own text or JSON form.
func KeyOf(id any) (string, error) {
	key, ok := host.Key(id)
	if !ok {
		return "", fmt.Errorf("this value of type %T cannot be a subject key", id)
	}
	return key, nil
}

// Flags evaluates flags: on the newest snapshot in a [Client], or on one version after [Client.Pin].
type Flags struct {
	shared         *live.Shared
	held           *atomic.Pointer[session.Held]
	defaultIfStale bool
	recordsDue     bool
	recordsAny     bool
}

// Pin returns flags that stay at the current version, so that one request sees consistent results. Do not keep them
// longer: they turn stale.
func (c *Client) Pin() *Flags {
	pinned := c.Flags
	pinned.held = new(atomic.Pointer[session.Held])
	pinned.held.Store(c.held.Load())
	return &pinned
}

// Version returns the snapshot's version, and false before the first snapshot.
func (f *Flags) Version() (uint64, bool) {
	if held := f.held.Load(); held != nil {
		return held.Version, true
	}
	return 0, false
}

// IsEnabled returns the value of a boolean flag, or false if there is none.
func (f *Flags) IsEnabled(flag string, subject Subject) bool { return f.Bool(flag, subject, false) }

// Bool returns the value of a boolean flag, or the fallback if the flag is missing or has another type.
func (f *Flags) Bool(flag string, subject Subject, fallback bool) bool {
	if value, ok := f.value(flag, subject).Bool(); ok {
		return value
	}
	return fallback
}

// Int is like Bool, for a whole number that fits an int64.
func (f *Flags) Int(flag string, subject Subject, fallback int64) int64 {
	if value, ok := f.value(flag, subject).Int(); ok {
		return value
	}
	return fallback
}

// Float is like Bool, for any number.
func (f *Flags) Float(flag string, subject Subject, fallback float64) float64 {
	if value, ok := f.value(flag, subject).Float(); ok {
		return value
	}
	return fallback
}

// String is like Bool, for a string.
func (f *Flags) String(flag string, subject Subject, fallback string) string {
	if value, ok := f.value(flag, subject).Text(); ok {
		return value
	}
	return fallback
}

// JSON decodes a flag's value into what target points to, and reports whether it did. If the flag is missing or its
// value does not fit, the target keeps its contents, which serve as the default. In an `any`, an integer beyond 2^53
// becomes an int64 or uint64, and other numbers are float64.
func (f *Flags) JSON(flag string, subject Subject, target any) bool {
	value, pointer := f.value(flag, subject), reflect.ValueOf(target)
	if !value.Exists() || pointer.Kind() != reflect.Pointer || pointer.IsNil() {
		return false
	}
	// Decoding writes part of a value even if it fails.
	decoded := reflect.New(pointer.Type().Elem())
	if rawjson.Unmarshal(value.JSON(), decoded.Interface()) != nil {
		return false
	}
	pointer.Elem().Set(decoded.Elem())
	return true
}

// Details evaluates a flag, and says why it has this value and how old the snapshot is.
func (f *Flags) Details(flag string, subject Subject) Details {
	return f.details(flag, subject, recording{due: f.recordsDue})
}

// RecordExposure is like Details, and records an exposure even if the flag does not ask for one.
func (f *Flags) RecordExposure(flag string, subject Subject) Details {
	return f.details(flag, subject, recording{due: f.recordsAny, always: f.recordsAny})
}

// AllFlags evaluates every flag that is not archived, at one version. It records no exposures and no usage.
func (f *Flags) AllFlags(subject Subject) map[string]Details {
	all := map[string]Details{}
	held, now := f.held.Load(), nowAtLatest()
	if held == nil {
		return all
	}
	held.EachFlag(func(node *eval.Node) {
		if !node.IsArchived() {
			all[node.Name()] = f.describe(held, node, subject, recording{}, now)
		}
	})
	return all
}

// recording says which exposures an evaluation records.
type recording struct {
	due    bool // those of experiments and tracked flags, prerequisites included
	always bool
}

// nowAtLatest makes ages upper bounds.
func nowAtLatest() time.Duration { return clock.Now() + clock.ErrorMax }

// value reads the clock only if the result depends on it.
func (f *Flags) value(flag string, subject Subject) Value {
	held := f.held.Load()
	if held == nil {
		return Value{}
	}
	node := held.Flag(flag)
	if node == nil {
		return Value{}
	}
	node.MarkUsed()
	if (f.defaultIfStale || node.DefaultIfStale()) && !held.IsFresh(nowAtLatest()) {
		return Value{}
	}
	return Value{f.decide(held, node, subject, recording{due: f.recordsDue}).Variant}
}

func (f *Flags) details(flag string, subject Subject, record recording) Details {
	held := f.held.Load()
	if held == nil {
		return Details{Reason: ReasonNotReady, Age: AgeUnknown}
	}
	node := held.Flag(flag)
	if node != nil {
		node.MarkUsed()
	}
	return f.describe(held, node, subject, record, nowAtLatest())
}

// describe takes a nil node for an unknown flag.
func (f *Flags) describe(held *session.Held, node *eval.Node, subject Subject, record recording, now time.Duration) (d Details) {
	d.Reason, d.Version, d.Fresh, d.Age = ReasonFlagNotFound, held.Version, held.IsFresh(now), ageOf(held, now)
	if node != nil {
		d.Enabled, d.ConfigVersion = node.IsEnabled(), node.ConfigVersion
	}
	if !d.Fresh && (f.defaultIfStale || node != nil && node.DefaultIfStale()) {
		d.Reason = ReasonStale
		return d
	}
	if node == nil {
		return d
	}
	decision := f.decide(held, node, subject, record)
	if decision.Variant != nil {
		d.Value, d.Variant = Value{decision.Variant}, decision.Variant.Name
	}
	if decision.Bucket > 0 {
		d.Bucket, d.HasBucket = decision.Bucket-1, true
	}
	d.Reason, d.Detail = Reason(decision.Reason.String()), node.Detail(decision)
	d.RuleID, d.Experiment, d.ExposureDue = decision.RuleID(), decision.Experiment(), node.ExposureDue(decision)
	return d
}

func (f *Flags) decide(held *session.Held, node *eval.Node, subject Subject, record recording) eval.Decision {
	valid, env := eval.Subject{Key: host.Valid(subject.Key), Attributes: subject.Attributes}, &f.shared.Env
	if !record.due {
		return node.Evaluate(valid, env, nil)
	}
	expose := func(node *eval.Node, decision eval.Decision) {
		f.shared.Recorder.Expose(node, decision, valid, env, held.Version, clock.Now())
	}
	decision := node.Evaluate(valid, env, expose)
	if record.always || node.ExposureDue(decision) {
		expose(node, decision)
	}
	return decision
}

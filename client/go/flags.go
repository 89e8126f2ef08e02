package pennon

import (
	"fmt"
	"reflect"
	"time"

	"pennon/internal/clock"
	"pennon/internal/eval"
	"pennon/internal/host"
	"pennon/internal/live"
	"pennon/internal/rawjson"
	"pennon/internal/session"
	"pennon/internal/usage"
)

// Subject is whom a flag is evaluated for. You can keep one and use it from many goroutines, if none changes its map.
type Subject struct {
	// Key identifies the subject in targets, rollouts and exposures.
	Key string
	// Attributes are what rules compare: strings, booleans, numbers, times, and slices of them. Maps and structs have
	// dotted names. A type with MarshalJSON, MarshalText or String has that form. Other values are missing, and logged once.
	Attributes map[string]any
}

func (s Subject) evaluated() eval.Subject { return eval.Subject{Key: s.Key, Attributes: s.Attributes} }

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
	pinned         *session.Held // nil in a pin from before the first snapshot
	defaultIfStale bool
	recordsDue     bool
	recordsAny     bool
	isPin          bool
}

// load returns the pin's snapshot or else the client's, which is nil before the first one.
func (f *Flags) load() *session.Held {
	if f.isPin {
		return f.pinned
	}
	return f.shared.Held.Load()
}

// Version returns the snapshot's version, and false before the first snapshot.
func (f *Flags) Version() (uint64, bool) {
	if held := f.load(); held != nil {
		return held.Version, true
	}
	return 0, false
}

// IsEnabled returns the value of a boolean flag, or false if there is none.
func (f *Flags) IsEnabled(flag string, subject Subject) bool { return f.Bool(flag, subject, false) }

// Bool returns the value of a boolean flag, or the fallback if the flag is missing or has another type.
func (f *Flags) Bool(flag string, subject Subject, fallback bool) bool {
	return f.value(flag, subject.evaluated(), Value.isBool, usage.FallbackOf(fallback)).boolOr(fallback)
}

// Int is like Bool, for a whole number that fits an int64.
func (f *Flags) Int(flag string, subject Subject, fallback int64) int64 {
	return f.value(flag, subject.evaluated(), Value.isInt, usage.NoFallback).intOr(fallback)
}

// Float is like Bool, for any number.
func (f *Flags) Float(flag string, subject Subject, fallback float64) float64 {
	return f.value(flag, subject.evaluated(), Value.isFloat, usage.NoFallback).floatOr(fallback)
}

// String is like Bool, for a string.
func (f *Flags) String(flag string, subject Subject, fallback string) string {
	return f.value(flag, subject.evaluated(), Value.isText, usage.NoFallback).textOr(fallback)
}

// JSON decodes a flag's value into what target points to, and reports whether it did. If the flag is missing or its
// value does not fit, the target keeps its contents. Otherwise they are replaced: unlike json.Unmarshal, it sets the
// fields that the value lacks to zero. In an `any`, an integer beyond 2^53
// becomes an int64 or uint64, and other numbers are float64.
func (f *Flags) JSON(flag string, subject Subject, target any) bool {
	return f.decode(flag, subject.evaluated(), target)
}

func (f *Flags) decode(flag string, subject eval.Subject, target any) bool {
	pointer := reflect.ValueOf(target)
	return f.value(flag, subject, func(value Value) bool {
		if pointer.Kind() != reflect.Pointer || pointer.IsNil() {
			return false
		}
		// Decoding writes part of a value even if it fails.
		decoded := reflect.New(pointer.Type().Elem())
		if rawjson.Unmarshal(value.JSON(), decoded.Interface()) != nil {
			return false
		}
		pointer.Elem().Set(decoded.Elem())
		return true
	}, usage.NoFallback).Exists()
}

// Details evaluates a flag, and says why it has this value and how old the snapshot is.
func (f *Flags) Details(flag string, subject Subject) Details {
	return f.details(flag, subject.evaluated(), recording{due: f.recordsDue}, nil)
}

// TypedDetails is like Details, for a caller that can use only some values. If fits refuses the value, the result has
// no value and the detail TYPE_MISMATCH, and is logged and counted as a wrong type instead of recording an exposure.
func (f *Flags) TypedDetails(flag string, subject Subject, fits func(Value) bool) Details {
	return f.details(flag, subject.evaluated(), recording{due: f.recordsDue}, fits)
}

// BoolDetails is like Bool, and also returns the details. Unlike TypedDetails, it reports the fallback in usage counts.
func (f *Flags) BoolDetails(flag string, subject Subject, fallback bool) (bool, Details) {
	return f.boolDetails(flag, subject.evaluated(), fallback)
}

func (f *Flags) boolDetails(flag string, subject eval.Subject, fallback bool) (bool, Details) {
	details := f.details(flag, subject, recording{due: f.recordsDue, fallback: usage.FallbackOf(fallback)}, Value.isBool)
	return details.Value.boolOr(fallback), details
}

// RecordExposure is like Details, and records an exposure even if the flag does not ask for one.
func (f *Flags) RecordExposure(flag string, subject Subject) Details {
	return f.details(flag, subject.evaluated(), recording{due: f.recordsAny, always: f.recordsAny}, nil)
}

// AllFlags evaluates every flag that is not archived, at one version. It records no exposures, and counts as one bulk
// read instead of a read of each flag.
func (f *Flags) AllFlags(subject Subject) map[string]Details { return f.allFlags(subject.evaluated()) }

func (f *Flags) allFlags(subject eval.Subject) map[string]Details {
	f.shared.Counts.AddBulk()
	all := map[string]Details{}
	held, now := f.load(), nowAtLatest()
	current := f.currentIfStalePin(held)
	if held == nil || !held.IsFresh(now) {
		f.shared.WarnIfClosed()
	}
	if held == nil {
		return all
	}
	f.shared.Proposals.ReadAll(subject, f.shared.Env(held))
	held.EachFlag(func(node *eval.Node) {
		source, node := followKillSwitch(held, current, node)
		if node == nil || node.IsArchived() {
			return
		}
		var d Details
		f.beforeDecision(&d, source, node, now)
		if d.Reason != ReasonStale {
			decision, _ := node.Evaluate(subject, f.shared.Env(source), nil)
			d.describe(node, decision)
		}
		all[node.Name()] = d
	})
	return all
}

// recording says which exposures an evaluation records, and which default it is counted with.
type recording struct {
	due      bool // those of experiments and tracked flags, prerequisites included
	always   bool
	fallback usage.Fallback
}

// nowAtLatest makes ages upper bounds.
func nowAtLatest() time.Duration { return clock.Now() + clock.ErrorMax }

// value reads the clock only if the result depends on it.
func (f *Flags) value(flag string, subject eval.Subject, fits func(Value) bool, fallback usage.Fallback) Value {
	if f.shared.Reads != nil {
		f.shared.Reads.Add(flag, subject)
	}
	held := f.load()
	if f.isOutdatedPin(held) {
		held = f.sourceOf(flag, held)
	}
	if held == nil {
		f.shared.WarnIfClosed()
		f.countUndecided(flag, nil, usage.Default, fallback)
		return Value{}
	}
	node := held.Flag(flag)
	if f.shared.Proposals.Any() {
		f.shared.Proposals.Read(flag, subject, f.shared.Env(held))
	}
	switch { // This compiles to fewer instructions than one condition with ||.
	case node == nil, node.DefaultIfStale(), f.shared.ChecksAge.Load():
		if !f.isDecidable(flag, held, node, fallback) {
			return Value{}
		}
	}
	if decision, result := f.read(held, node, &subject, recording{due: f.recordsDue, fallback: fallback}, fits); result == usage.Variant {
		return Value{decision.Variant}
	}
	return Value{}
}

// isDecidable is false for a stale default or an unknown flag, and then counts the read.
func (f *Flags) isDecidable(flag string, held *session.Held, node *eval.Node, fallback usage.Fallback) bool {
	checksAge := f.shared.ChecksAge.Load() || f.isDefaultIfStale(node)
	if checksAge && !held.IsFresh(nowAtLatest()) {
		f.shared.WarnIfClosed()
		if f.isDefaultIfStale(node) {
			f.countUndecided(flag, node, usage.Default, fallback)
			return false
		}
	}
	if node == nil {
		f.countUndecided(flag, nil, usage.NotFound, fallback)
		return false
	}
	return true
}

func (f *Flags) details(flag string, subject eval.Subject, record recording, fits func(Value) bool) (d Details) {
	if f.shared.Reads != nil {
		f.shared.Reads.Add(flag, subject)
	}
	held := f.load()
	if f.isOutdatedPin(held) {
		held = f.sourceOf(flag, held)
	}
	if held == nil {
		f.shared.WarnIfClosed()
		f.countUndecided(flag, nil, usage.Default, record.fallback)
		return Details{Reason: ReasonNotReady, Age: AgeUnknown}
	}
	node := held.Flag(flag)
	if f.shared.Proposals.Any() {
		f.shared.Proposals.Read(flag, subject, f.shared.Env(held))
	}
	f.beforeDecision(&d, held, node, nowAtLatest())
	switch {
	case d.Reason == ReasonStale:
		f.countUndecided(flag, node, usage.Default, record.fallback)
	case node == nil:
		f.countUndecided(flag, nil, usage.NotFound, record.fallback)
	default:
		decision, result := f.read(held, node, &subject, record, fits)
		if d.describe(node, decision); result == usage.WrongType {
			d.Value, d.Variant, d.Detail, d.ExposureDue = Value{}, "", DetailTypeMismatch, false
		}
	}
	return d
}

// isDefaultIfStale, like the next two methods, takes a nil node for an unknown flag.
func (f *Flags) isDefaultIfStale(node *eval.Node) bool {
	return f.defaultIfStale || node != nil && node.DefaultIfStale()
}

// beforeDecision sets the reason ReasonStale if the flag must not be evaluated. It fills d in place to save a copy.
func (f *Flags) beforeDecision(d *Details, held *session.Held, node *eval.Node, now time.Duration) {
	d.Reason, d.Version, d.Fresh, d.Age = ReasonFlagNotFound, held.Version, held.IsFresh(now), ageOf(held, now)
	if node != nil {
		d.Enabled, d.ConfigVersion = node.IsEnabled(), node.ConfigVersion
		if held.Visibility != nil && held.Visibility.Metadata != nil {
			d.node, d.visibility = node, held.Visibility
		}
	}
	if d.Fresh {
		return
	}
	f.shared.WarnIfClosed()
	if f.isDefaultIfStale(node) {
		d.Reason = ReasonStale
	}
}

func (f *Flags) countUndecided(flag string, node *eval.Node, result usage.Result, fallback usage.Fallback) {
	var counter *usage.Counter
	if node == nil {
		counter = f.shared.Counts.Unknown(flag, result)
	} else {
		counter = node.Reads(nil).With(result, usage.Problem{})
	}
	if f.shared.Counts.Add(counter, fallback) && result.IsError() {
		f.shared.WarnOfDefault(flag, result)
	}
}

func (d *Details) describe(node *eval.Node, decision eval.Decision) {
	if decision.Variant != nil {
		d.Value, d.Variant = Value{decision.Variant}, decision.Variant.Name
	}
	if decision.Bucket > 0 {
		d.Bucket, d.HasBucket = decision.Bucket-1, true
	}
	d.Reason, d.Detail = Reason(decision.Reason.String()), node.Detail(decision)
	d.RuleID, d.Experiment, d.ExposureDue = decision.RuleID(), decision.Experiment(), node.ExposureDue(decision)
}

// read evaluates a flag, counts the result, and records the exposures unless it is an error. fits may be nil.
func (f *Flags) read(held *session.Held, node *eval.Node, subject *eval.Subject, record recording, fits func(Value) bool) (eval.Decision, usage.Result) {
	var prerequisites assignments
	decision, problem := node.Evaluate(*subject, f.shared.Env(held), prerequisites.add)
	result := resultOf(Value{decision.Variant}, fits)
	if f.shared.Counts.Add(node.Reads(decision.Variant).With(result, problem), record.fallback) && result.IsError() {
		f.shared.WarnOfDefault(node.Name(), result)
	}
	isExposed := record.always || node.ExposureDue(decision)
	if !record.due || result.IsError() || !isExposed && prerequisites.count == 0 {
		return decision, result
	}
	valid, env := *subject, f.shared.Env(held)
	valid.Key = host.Valid(valid.Key)
	expose := func(node *eval.Node, decision eval.Decision) {
		f.shared.Recorder.Expose(node, decision, valid, env, held.Version, clock.Now())
	}
	if prerequisites.count > len(prerequisites.first) {
		node.Evaluate(valid, env, expose) // Evaluating again avoids an allocation for the rest.
	} else {
		for _, one := range prerequisites.first[:prerequisites.count] {
			expose(one.flag, one.decision)
		}
	}
	if isExposed {
		expose(node, decision)
	}
	return decision, result
}

func resultOf(value Value, fits func(Value) bool) usage.Result {
	switch {
	case value.variant == nil:
		return usage.NotFound
	case !value.Exists():
		return usage.Default
	case fits != nil && !fits(value):
		return usage.WrongType
	}
	return usage.Variant
}

// assignments holds back the exposures of prerequisites until the flag's value is known to fit.
type assignments struct {
	count int
	first [3]struct {
		flag     *eval.Node
		decision eval.Decision
	}
}

func (a *assignments) add(flag *eval.Node, decision eval.Decision) {
	if a.count < len(a.first) {
		a.first[a.count].flag, a.first[a.count].decision = flag, decision
	}
	a.count++
}

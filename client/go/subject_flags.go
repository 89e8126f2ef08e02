package pennon

import (
	"strings"

	"pennon/internal/eval"
	"pennon/internal/host"
	"pennon/internal/usage"
)

// SubjectFlags is a pin with one subject. It is safe for concurrent use.
type SubjectFlags struct {
	flags      Flags
	key        string
	attributes host.Attributes
}

// For returns the flags of one subject at the current version, as [Client.Pin] does. Call it for each request.
//
// It converts the attributes once, so later changes of their map have no effect. Do not change a slice, map or struct
// within it while the result is in use.
func (f *Flags) For(subject Subject) *SubjectFlags {
	// This is short enough to be inlined, so the result can stay on the caller's stack.
	s := new(SubjectFlags)
	s.bind(f, subject)
	return s
}

func (s *SubjectFlags) bind(f *Flags, subject Subject) {
	s.flags = *f
	s.flags.isPin, s.flags.pinned = true, f.load()
	// Without the copy of the key, escape analysis would move the subject's map to the heap too.
	s.key = strings.Clone(host.Valid(subject.Key))
	s.attributes.Convert(subject.Attributes)
}

func (s *SubjectFlags) subject() eval.Subject {
	return eval.Subject{Key: s.key, Converted: &s.attributes}
}

// Version is [Flags.Version].
func (s *SubjectFlags) Version() (uint64, bool) { return s.flags.Version() }

// IsEnabled is [Flags.IsEnabled] for the subject.
func (s *SubjectFlags) IsEnabled(flag string) bool { return s.Bool(flag, false) }

// Bool is [Flags.Bool] for the subject.
func (s *SubjectFlags) Bool(flag string, fallback bool) bool {
	return s.flags.value(flag, s.subject(), Value.isBool, usage.FallbackOf(fallback)).boolOr(fallback)
}

// Int is [Flags.Int] for the subject.
func (s *SubjectFlags) Int(flag string, fallback int64) int64 {
	return s.flags.value(flag, s.subject(), Value.isInt, usage.NoFallback).intOr(fallback)
}

// Float is [Flags.Float] for the subject.
func (s *SubjectFlags) Float(flag string, fallback float64) float64 {
	return s.flags.value(flag, s.subject(), Value.isFloat, usage.NoFallback).floatOr(fallback)
}

// String is [Flags.String] for the subject.
func (s *SubjectFlags) String(flag string, fallback string) string {
	return s.flags.value(flag, s.subject(), Value.isText, usage.NoFallback).textOr(fallback)
}

// JSON is [Flags.JSON] for the subject.
func (s *SubjectFlags) JSON(flag string, target any) bool {
	return s.flags.decode(flag, s.subject(), target)
}

// Details is [Flags.Details] for the subject.
func (s *SubjectFlags) Details(flag string) Details {
	return s.flags.details(flag, s.subject(), recording{due: s.flags.recordsDue}, nil)
}

// TypedDetails is [Flags.TypedDetails] for the subject.
func (s *SubjectFlags) TypedDetails(flag string, fits func(Value) bool) Details {
	return s.flags.details(flag, s.subject(), recording{due: s.flags.recordsDue}, fits)
}

// BoolDetails is [Flags.BoolDetails] for the subject.
func (s *SubjectFlags) BoolDetails(flag string, fallback bool) (bool, Details) {
	return s.flags.boolDetails(flag, s.subject(), fallback)
}

// RecordExposure is [Flags.RecordExposure] for the subject.
func (s *SubjectFlags) RecordExposure(flag string) Details {
	return s.flags.details(flag, s.subject(), recording{due: s.flags.recordsAny, always: s.flags.recordsAny}, nil)
}

// AllFlags is [Flags.AllFlags] for the subject.
func (s *SubjectFlags) AllFlags() map[string]Details { return s.flags.allFlags(s.subject()) }

// BrowserFlags is [Flags.BrowserFlags] for the subject.
func (s *SubjectFlags) BrowserFlags(application string) string {
	return s.flags.BrowserFlags(Subject{Key: s.key, Attributes: s.subject().CopyAttributes()}, application)
}

// Track is [Client.Track] for the subject.
func (s *SubjectFlags) Track(metric string) { s.TrackOnce(metric, "", nil) }

// TrackValue is [Client.TrackValue] for the subject.
func (s *SubjectFlags) TrackValue(metric string, value float64) {
	s.TrackValueOnce(metric, "", value, nil)
}

// TrackWith is [Client.TrackWith] for the subject. The subject's own attributes are not sent.
func (s *SubjectFlags) TrackWith(metric string, attributes map[string]any) {
	s.TrackOnce(metric, "", attributes)
}

// TrackValueWith is [Client.TrackValueWith] for the subject.
func (s *SubjectFlags) TrackValueWith(metric string, value float64, attributes map[string]any) {
	s.TrackValueOnce(metric, "", value, attributes)
}

// TrackOnce is [Client.TrackOnce] for the subject.
func (s *SubjectFlags) TrackOnce(metric, id string, attributes map[string]any) {
	s.flags.shared.Recorder.Track(metric, s.key, id, nil, attributes)
}

// TrackValueOnce is [Client.TrackValueOnce] for the subject.
func (s *SubjectFlags) TrackValueOnce(metric, id string, value float64, attributes map[string]any) {
	s.flags.shared.Recorder.Track(metric, s.key, id, &value, attributes)
}

package pennon

import (
	"encoding/json"
	"maps"
	"math"
	"time"

	"pennon/internal/eval"
	"pennon/internal/host"
	"pennon/internal/session"
	"pennon/internal/wire"
)

// AgeUnknown is the age of a snapshot that no node has confirmed. It is longer than any other duration.
const AgeUnknown = time.Duration(math.MaxInt64)

// Reason says how an evaluation got its result.
type Reason string

// With the last three, the caller's default applies.
const (
	ReasonDisabled           Reason = "DISABLED"
	ReasonPrerequisiteFailed Reason = "PREREQUISITE_FAILED"
	ReasonTargetMatch        Reason = "TARGET_MATCH"
	ReasonRuleMatch          Reason = "RULE_MATCH"
	ReasonSplit              Reason = "SPLIT"
	ReasonDefault            Reason = "DEFAULT"
	ReasonStatic             Reason = "STATIC"
	ReasonFlagNotFound       Reason = "FLAG_NOT_FOUND"
	ReasonNotReady           Reason = "NOT_READY"
	ReasonStale              Reason = "STALE"
)

// DetailTypeMismatch is the detail of a value that [Flags.TypedDetails] refused.
const DetailTypeMismatch = "TYPE_MISMATCH"

// Details is an evaluation, and the snapshot that it was made on. Fields that do not apply are zero.
type Details struct {
	Value   Value
	Variant string
	Reason  Reason
	// Detail qualifies the reason: ARCHIVED, BUCKETING_KEY_MISSING, GRAPH_UNSOUND, NEEDS_UPGRADE or TYPE_MISMATCH.
	Detail     string
	RuleID     string
	Experiment string
	// Bucket is the subject's position in a rollout, if HasBucket.
	Bucket    uint32
	HasBucket bool
	// Enabled says whether the flag's policy is enabled. It says nothing about the value.
	Enabled bool
	// ExposureDue says whether the flag asks for an exposure of this evaluation.
	ExposureDue bool
	// Fresh says whether the snapshot is proved to be within the staleness bound.
	Fresh bool
	// Age is an upper bound on the snapshot's age, or AgeUnknown.
	Age time.Duration
	// Version is the snapshot's version.
	Version uint64
	// ConfigVersion is the version at which the flag, or anything that it uses, last changed.
	ConfigVersion uint64

	// Both are nil unless some flag has metadata. Only Metadata looks it up, so that other reads do not pay for that.
	node       *eval.Node
	visibility *wire.Visibility
}

// Metadata returns a copy of the flag's metadata, or nil if it has none. A number is a float64, unless that would round an integer.
func (d Details) Metadata() map[string]any {
	if d.node == nil {
		return nil
	}
	return maps.Clone(d.visibility.Metadata[d.node.Name()])
}

func ageOf(held *session.Held, now time.Duration) time.Duration {
	if age, isKnown := held.Age(now); isKnown {
		return age
	}
	return AgeUnknown
}

// Value is the immutable value of a variant. Each accessor reports whether the value has its type.
type Value struct {
	variant *eval.Variant
}

// Exists is false if the caller's default applies.
func (v Value) Exists() bool { return v.variant != nil && v.variant.JSON != "null" }

func (v Value) scalar() host.Value {
	if v.variant == nil {
		return host.Value{}
	}
	return v.variant.Scalar
}

// Bool returns a boolean.
func (v Value) Bool() (value, ok bool) {
	scalar := v.scalar()
	return scalar.Kind == host.Boolean && scalar.Bool(), scalar.Kind == host.Boolean
}

// Text returns a string.
func (v Value) Text() (string, bool) { return v.scalar().Text, v.scalar().Kind == host.Text }

// Float returns any number, rounded if necessary.
func (v Value) Float() (float64, bool) {
	if scalar := v.scalar(); scalar.IsNumber() {
		return scalar.Float(), true
	}
	return 0, false
}

// Int returns a whole number exactly, if it fits.
func (v Value) Int() (int64, bool) {
	switch integer, ok := v.scalar().Integer(); {
	case ok && integer.Negative:
		return -int64(integer.Magnitude), true
	case ok && integer.Magnitude <= math.MaxInt64:
		return int64(integer.Magnitude), true
	}
	return 0, false
}

func (v Value) boolOr(fallback bool) bool {
	if value, ok := v.Bool(); ok {
		return value
	}
	return fallback
}

func (v Value) intOr(fallback int64) int64 {
	if value, ok := v.Int(); ok {
		return value
	}
	return fallback
}

func (v Value) floatOr(fallback float64) float64 {
	if value, ok := v.Float(); ok {
		return value
	}
	return fallback
}

func (v Value) textOr(fallback string) string {
	if value, ok := v.Text(); ok {
		return value
	}
	return fallback
}

func (v Value) isBool() bool { return v.scalar().Kind == host.Boolean }

func (v Value) isText() bool { return v.scalar().Kind == host.Text }

func (v Value) isFloat() bool { return v.scalar().IsNumber() }

func (v Value) isInt() bool {
	_, ok := v.Int()
	return ok
}

// JSON returns any value as JSON text, or "null" if there is none.
func (v Value) JSON() string {
	if v.variant == nil {
		return "null"
	}
	return string(v.variant.JSON)
}

// String implements [fmt.Stringer] with the JSON text.
func (v Value) String() string { return v.JSON() }

// MarshalJSON implements [json.Marshaler].
func (v Value) MarshalJSON() ([]byte, error) { return json.RawMessage(v.JSON()), nil }

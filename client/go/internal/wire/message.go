// Package wire decodes the JSON form of the stream protocol (docs/internals/streams.md).
package wire

import (
	"bytes"
	"fmt"
	"math"
	"net/http"
	"strings"
	"time"

	"pennon/internal/eval"
	"pennon/internal/rawjson"
)

// MessageLenMax is the size limit of a message or a poll's response.
const MessageLenMax = 256 << 20

// DurationMax caps the durations in messages, so that sums of a few cannot overflow.
const DurationMax = time.Duration(1 << 60)

// The names of events.
const (
	Hello       = "hello"
	Snapshot    = "snapshot"
	Delta       = "delta"
	Heartbeat   = "heartbeat"
	Goodbye     = "goodbye"
	Reset       = "reset"
	Acknowledge = "acknowledge"
	// VisibilityEvent has no times, because it proves nothing about freshness.
	VisibilityEvent = "visibility"
	// ProposalEvent is decoded later, so that it cannot delay or fail the stream.
	ProposalEvent = "proposal"
)

// The intents of a hello.
const (
	IntentNone    = "none"
	IntentChanges = "changes"
	IntentFull    = "full"
)

// Message is one event. Fields that its kind does not have are zero.
type Message struct {
	Name     string
	Open     time.Duration
	FreshAge time.Duration
	Version  uint64 // for a delta, the version after it

	ClusterID   string
	Environment string
	Intent      string
	Bound       time.Duration
	Heartbeat   time.Duration

	States []rawjson.Value
	Digest eval.Digest
	Delta  *eval.Delta
	Retry  time.Duration

	Visibility *Visibility // also in a poll's response
	Proposal   []byte      // for DecodeProposal
}

// Millis converts milliseconds with saturation.
func Millis(ms uint64) time.Duration {
	return time.Duration(min(ms, uint64(DurationMax/time.Millisecond))) * time.Millisecond
}

type decoder struct {
	rawjson.Reader
	fields rawjson.Members
}

func newDecoder(data []byte) *decoder {
	value, err := rawjson.Parse(data)
	d := &decoder{Reader: rawjson.Reader{Err: err}}
	d.fields = d.Object(rawjson.Field{Name: "data", Value: value})
	return d
}

// text copies, so that a short string does not keep a large message in memory.
func (d *decoder) text(name string) string    { return strings.Clone(d.Text(d.fields.Take(name))) }
func (d *decoder) version(name string) uint64 { return d.Version(d.fields.Take(name)) }
func (d *decoder) digest() eval.Digest        { return eval.ReadDigest(&d.Reader, d.fields.Take("digest")) }

func (d *decoder) millis(f rawjson.Field) time.Duration { return Millis(d.Uint(f, math.MaxUint64)) }

func (d *decoder) removal(f rawjson.Field) eval.Key {
	fields := d.Object(f)
	return eval.Key{Kind: d.Text(fields.Take("kind")), Name: d.Text(fields.Take("key"))}
}

// body reads the fields of m's kind, and reports whether that is a known one.
func (d *decoder) body(m *Message) bool {
	switch m.Name {
	case Hello:
		m.ClusterID, m.Environment, m.Intent = d.text("cluster_id"), d.text("environment"), d.text("intent")
		m.Version = d.version("version")
		m.Bound, m.Heartbeat = d.millis(d.fields.Take("staleness_bound_ms")), d.millis(d.fields.Take("heartbeat_ms"))
		if namesByIntent[m.Intent] == "" {
			d.Fail("unsupported intent %.40q", m.Intent)
		}
	case Snapshot:
		m.Version, m.States, m.Digest = d.version("version"), d.Items(d.fields.Take("states")), d.digest()
	case Delta:
		m.Version = d.version("to")
		m.Delta = &eval.Delta{From: d.version("from"), To: m.Version, Digest: d.digest()}
		m.Delta.Upserts = d.Items(d.fields.Take("upserts"))
		m.Delta.Removals = rawjson.List(&d.Reader, d.fields.Take("removals"), d.removal)
	case Heartbeat, Acknowledge:
		m.Version = d.version("version")
	case Goodbye:
		m.Retry = d.millis(d.fields.Take("retry_ms"))
	case Reset:
	default:
		return false
	}
	return true
}

var namesByIntent = map[string]string{IntentNone: Heartbeat, IntentChanges: Delta, IntentFull: Snapshot}

// DecodeEvent returns nil without an error for an event of a later release.
func DecodeEvent(name string, data []byte) (*Message, error) {
	if name == ProposalEvent {
		return &Message{Name: name, Proposal: bytes.Clone(data)}, nil
	}
	d, m := newDecoder(data), &Message{Name: name}
	switch {
	case name == VisibilityEvent:
		m.Visibility = d.visibility(d.fields)
	case d.body(m):
		m.Open, m.FreshAge = d.millis(d.fields.Take("open_ms")), d.millis(d.fields.Take("fresh_age_ms"))
	default:
		return nil, nil
	}
	if d.Err != nil {
		return nil, fmt.Errorf("invalid %s: %w", name, d.Err)
	}
	return m, nil
}

// DecodeSnapshot reads the body of GET …/snapshot as a snapshot, a delta or a heartbeat.
func DecodeSnapshot(body []byte, environment string) (*Message, error) {
	d, m := newDecoder(body), &Message{Intent: IntentFull}
	if m.Environment = d.text("environment"); m.Environment != environment {
		d.Fail("it is for environment %.256q, not %q", m.Environment, environment)
	}
	if intent := d.fields.Take("intent"); intent.Value != "" {
		m.Intent = strings.Clone(d.Text(intent))
	}
	if m.Name = namesByIntent[m.Intent]; !d.body(m) {
		d.Fail("unsupported intent %.40q", m.Intent)
	}
	if visibility := d.fields.Take("visibility"); visibility.Value != "" {
		m.Visibility = d.visibility(d.Object(visibility))
	}
	if d.Err != nil {
		return nil, fmt.Errorf("invalid JSON snapshot: %w", d.Err)
	}
	return m, nil
}

// DecodePoll reads a response with status 200 or 304. The message also has the fields of a hello.
func DecodePoll(status int, header http.Header, body []byte, environment string) (m *Message, err error) {
	var d decoder
	field := func(name string) rawjson.Field {
		return rawjson.Field{Name: name, Value: rawjson.Value(header.Get(name))}
	}
	if status == http.StatusNotModified {
		m = &Message{Name: Heartbeat, Intent: IntentNone, Environment: environment, Version: d.Version(field("Pennon-Version"))}
	} else if m, err = DecodeSnapshot(body, environment); err != nil {
		return nil, err
	}
	m.FreshAge, m.Bound = d.millis(field("Pennon-Staleness-Ms")), d.millis(field("Pennon-Staleness-Bound-Ms"))
	if m.ClusterID = header.Get("Pennon-Cluster"); m.ClusterID == "" {
		d.Fail("missing field %q", "Pennon-Cluster")
	}
	if d.Err != nil {
		return nil, fmt.Errorf("invalid response headers: %w", d.Err)
	}
	return m, nil
}

// Package events carries exposures and outcomes from evaluations to the nodes.
//
// Recording takes no lock and never waits. An exposure that was recorded recently does not allocate or write to shared
// memory either. Both kinds of events share one queue, so that an outcome never overtakes its exposure.
package events

import (
	"math"
	"strings"
	"sync/atomic"
	"time"

	"pennon/internal/broadcast"
	"pennon/internal/eval"
)

// The limits on the number of queued events.
const (
	CapacityDefault = 250_000
	CapacityMax     = 10_000_000
)

const (
	subjectKeyLenMax = 1024
	metricLenMax     = 256
	// The text of all queued events is limited too: per unit of capacity, but to at least textMin.
	textPerEvent = 128
	textMin      = 1 << 20
)

// Event is an exposure, or an outcome if Exposure is nil.
type Event struct {
	*eval.Exposure
	Metric     string   `json:"metric,omitempty"`
	SubjectKey string   `json:"subject_key"`
	Version    *uint64  `json:"version,omitempty"`
	Value      *float64 `json:"value,omitempty"`
	// Withheld has the attributes of an outcome until a node has said which of them it stores.
	Withheld map[string]string `json:"-"`
	// GivenID is the application's id of an outcome, or "".
	GivenID string `json:"-"`

	unixMillis int64
	next       *Event
}

func (e *Event) textLen() int64 {
	length := len(e.Metric) + len(e.SubjectKey) + len(e.GivenID) + e.withheldLen()
	if e.Exposure != nil {
		length += len(e.Flag) + len(e.Variant) + len(e.Experiment) + len(e.Unit)
		for name, value := range e.Attributes {
			length += len(name) + len(value)
		}
	}
	return int64(length)
}

func (e *Event) withheldLen() (length int) {
	for name, value := range e.Withheld {
		length += len(name) + len(value)
	}
	return length
}

// Recorder is a bounded queue with many producers and one consumer.
type Recorder struct {
	recent   atomic.Pointer[recent] // allocated for the first exposure
	capacity int64
	filling  broadcast.Nudge
	isClosed atomic.Bool

	_        [64]byte // keeps writes to the fields below from slowing down reads of those above
	newest   atomic.Pointer[Event]
	length   atomic.Int64
	text     atomic.Int64
	recorded atomic.Uint64
	sent     atomic.Uint64
	Losses   Losses

	oldest *Event // events that the consumer has taken from newest, in order
}

// NewRecorder makes a queue that allocates memory only for the events in it.
func NewRecorder(capacity int) *Recorder {
	return &Recorder{capacity: int64(capacity), filling: make(broadcast.Nudge, 1)}
}

// Counters say what became of a client's events.
type Counters struct {
	Recorded, Sent, Rejected, Dropped uint64
}

// Counters returns the totals so far.
func (r *Recorder) Counters() Counters {
	rejected := r.Losses.counts[lostRejected].Load()
	return Counters{Recorded: r.recorded.Load(), Sent: r.sent.Load(), Rejected: rejected, Dropped: r.Losses.total() - rejected}
}

// Expose queues an exposure, unless the same one was queued recently.
func (r *Recorder) Expose(flag *eval.Node, d eval.Decision, subject eval.Subject, env *eval.Env, version uint64, now time.Duration) {
	if subject.Key == "" || d.Variant == nil {
		return
	}
	if r.recent.Load() == nil {
		r.recent.CompareAndSwap(nil, new(recent))
	}
	table, hash := r.recent.Load(), flag.ExposureHash(d, subject, env)
	// An exposure that finds no room is not noted, so that the next evaluation tries again.
	if table.has(hash, now) || !r.reserve(len(subject.Key) <= subjectKeyLenMax) {
		return
	}
	if !table.add(hash, now) {
		r.length.Add(-1)
		return
	}
	parts := &struct {
		event    Event
		exposure eval.Exposure
		version  uint64
	}{exposure: flag.Exposure(d, subject, env), version: version}
	parts.event = Event{Exposure: &parts.exposure, SubjectKey: strings.Clone(subject.Key), Version: &parts.version}
	r.push(&parts.event)
}

// Track queues an outcome. id may be empty, and value and attributes may be nil.
func (r *Recorder) Track(metric, subjectKey, id string, value *float64, attributes map[string]any) {
	isFinite := value == nil || math.Abs(*value) <= math.MaxFloat64
	if r.reserve(isFinite && metric != "" && len(metric) <= metricLenMax && subjectKey != "" && len(subjectKey) <= subjectKeyLenMax) {
		r.push(&Event{
			Metric: strings.Clone(metric), SubjectKey: strings.Clone(subjectKey), GivenID: strings.Clone(id),
			Value: value, Withheld: outcomeAttributes(attributes),
		})
	}
}

// reserve takes a place in the queue, or counts a loss.
func (r *Recorder) reserve(isValid bool) bool {
	switch {
	case !isValid:
		r.Losses.add(lostInvalid, 1)
	case r.isClosed.Load():
		r.Losses.add(lostClosed, 1)
	case r.length.Add(1) > r.capacity || r.text.Load() >= r.textMax():
		r.length.Add(-1)
		r.Losses.add(lostFull, 1)
	default:
		return true
	}
	return false
}

func (r *Recorder) textMax() int64 { return max(r.capacity*textPerEvent, textMin) }

func (r *Recorder) isFilling() bool {
	return r.length.Load() >= min(batchLenMax, (r.capacity+1)/2) || r.text.Load() >= r.textMax()/2
}

func (r *Recorder) push(event *Event) {
	event.unixMillis = time.Now().UnixMilli()
	r.text.Add(event.textLen())
	r.recorded.Add(1)
	for event.next = r.newest.Load(); !r.newest.CompareAndSwap(event.next, event); {
		event.next = r.newest.Load()
	}
	if r.isFilling() {
		r.filling.Send() // It takes no lock while a nudge is pending.
	}
}

// Pop returns the oldest event, or nil. Calls must not overlap.
func (r *Recorder) Pop() *Event {
	if r.oldest == nil {
		for event := r.newest.Swap(nil); event != nil; {
			older := event.next
			event.next, r.oldest = r.oldest, event
			event = older
		}
	}
	event := r.oldest
	if event != nil {
		r.oldest, event.next = event.next, nil
		r.length.Add(-1)
		r.text.Add(-event.textLen())
	}
	return event
}

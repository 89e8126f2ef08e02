package session

import (
	"time"

	"pennon/internal/eval"
	"pennon/internal/wire"
)

// EventKind is one of the events in client/conformance/sessions/README.md.
type EventKind uint8

// The events, with the fields that they use.
const (
	Tick        EventKind = iota
	Restored              // Restored; only before Start
	Caching               // the cache may be written
	Start                 // begin connecting
	Reached               // Attempt: TCP is connected
	Requested             // Attempt: the request is about to be written
	Bytes                 // Attempt: part of a message arrived
	Message               // Attempt, Message
	Polled                // Attempt, Message
	Failed                // Attempt, Err
	Receipt               // Receipt, OK
	Saved                 // OK
	ProbedFresh           // Endpoint; not in the traces
)

// Event is something that happened.
type Event struct {
	Kind     EventKind
	Attempt  uint64
	Endpoint int
	Message  *wire.Message
	Err      *wire.Error
	Receipt  uint64
	OK       bool
	Restored *Stored
}

// Stored is a snapshot from the cache, or from bootstrap data if ClusterID is empty.
type Stored struct {
	Snapshot  *eval.Snapshot
	ClusterID string
	Bound     time.Duration
}

// EffectKind is one of the effects in client/conformance/sessions/README.md.
type EffectKind uint8

// The effects, with the fields that they use.
const (
	Disconnect  EffectKind = iota // abort the stream or poll, and the receipt in flight
	Connect                       // Attempt, Endpoint, Resumes, Version, ClusterID
	Poll                          // the same
	Publish                       // let evaluations see Held
	Acknowledge                   // Receipt, Endpoint, Version, Readable
	Save                          // write Held to the cache
	Probe                         // Endpoint; not in the traces
	Review                        // Message: a proposal to compare with Held; not in the traces
)

// Effect is something to do.
type Effect struct {
	Kind      EffectKind
	Attempt   uint64
	Endpoint  int
	Resumes   bool // whether to ask for the changes since Version
	Version   uint64
	Readable  uint64
	ClusterID string
	Receipt   uint64
	Message   *wire.Message
}

package events

import (
	"encoding/json"
	"slices"
	"time"
)

const (
	batchLenMax  = 1000
	batchSizeMax = 512 << 10

	codeFutureTime = "future-time"
)

// numbered is an event with the id under which it is sent, however often, so that nodes store it once.
type numbered struct {
	ID string `json:"id"`
	*Event
	At      string `json:"at,omitempty"`
	encoded []byte
}

func number(id string, event *Event) *numbered {
	n := &numbered{ID: id, Event: event}
	// A clock that was never set leaves the time to the node.
	if seconds := event.unixMillis / 1000; seconds >= 1<<30 && seconds < 1<<37 {
		n.At = time.UnixMilli(event.unixMillis).UTC().Format("2006-01-02T15:04:05.000Z")
	}
	n.encode()
	return n
}

func (n *numbered) encode() {
	n.encoded, _ = json.Marshal(n) // It has only strings and finite numbers.
}

func (n *numbered) hasContext() bool {
	return n.Exposure != nil && (n.Unit != "" || len(n.Attributes) > 0)
}

// amend removes the time of an exposure that a node rejected for it, and reports whether it should be sent again.
func (n *numbered) amend(code string) bool {
	if !n.hasContext() || code != codeFutureTime || n.At == "" {
		return false
	}
	n.At = ""
	n.encode()
	return true
}

type batch []*numbered

// collection is "exposures", unless the batch needs "events".
func (b batch) collection() string {
	if slices.ContainsFunc(b, func(n *numbered) bool { return n.Exposure == nil || n.hasContext() }) {
		return "events"
	}
	return "exposures"
}

func (b batch) size() (size int) {
	for _, n := range b {
		size += len(n.encoded) + n.withheldLen() + 1
	}
	return size
}

func (b batch) body() []byte {
	body := append(make([]byte, 0, b.size()+16), `{"events":[`...)
	for i, n := range b {
		if i > 0 {
			body = append(body, ',')
		}
		body = append(body, n.encoded...)
	}
	return append(body, "]}"...)
}

package pennon

import (
	"slices"
	"time"
)

// Status is a client at one moment.
type Status struct {
	// Ready says whether there is a snapshot. Version, Fresh and Age are as in Details.
	Ready   bool
	Version uint64
	Fresh   bool
	Age     time.Duration
	// NeedsUpgrade lists the flags that return their defaults, because this client cannot read what the node sent.
	NeedsUpgrade []string

	// Endpoint is the node in use, or the next one to try.
	Endpoint  string
	Connected bool
	Polling   bool
	// Acknowledged is the newest version in a receipt, or 0.
	Acknowledged uint64
	// TokenRejected says that a stream or poll got status 401 or 403, and none has succeeded since.
	TokenRejected bool
	// Failures counts the streams and polls that failed.
	Failures uint64
	// LastError is the last such failure, which may be long over. LastHTTPStatus is its status, or 0.
	LastError      error
	LastHTTPStatus int
	// CacheWarning is the current problem with the cache file.
	CacheWarning error

	// These count exposures and outcomes since the start.
	EventsRecorded uint64
	EventsSent     uint64
	EventsRejected uint64
	EventsDropped  uint64
}

// Status inspects the connection, the cache and event uploads.
func (c *Client) Status() Status {
	session, events := c.shared.Status.Load(), c.shared.Recorder.Counters()
	status := Status{
		Age:            AgeUnknown,
		Endpoint:       session.EndpointURL,
		Connected:      session.Connected,
		Polling:        session.Polling,
		Acknowledged:   session.Acknowledged,
		TokenRejected:  session.TokenRejected,
		Failures:       session.Failures,
		CacheWarning:   session.CacheWarning,
		EventsRecorded: events.Recorded,
		EventsSent:     events.Sent,
		EventsRejected: events.Rejected,
		EventsDropped:  events.Dropped,
	}
	if session.LastError != nil {
		status.LastError, status.LastHTTPStatus = session.LastError, session.LastError.Status
	}
	if held, now := c.held.Load(), nowAtLatest(); held != nil {
		status.Ready, status.Version, status.Fresh, status.Age = true, held.Version, held.IsFresh(now), ageOf(held, now)
		status.NeedsUpgrade = slices.Clone(held.Blocked)
	}
	return status
}

package session

import (
	"net/http"
	"time"
)

const (
	probeInterval = 300 * time.Millisecond
	freshWaitMax  = 500 * time.Millisecond
	probeTimeMax  = 4 * time.Second
)

// ProbeResult is what a probe found.
type ProbeResult uint8

// The results.
const (
	ProbeFailed ProbeResult = iota // no response, or a server error from something that has no state
	ProbeStale                     // a response that does not show a fresh node
	ProbeFresh
)

// ProbeResultOf classifies a response. hasVersion is whether it has the header Pennon-Version.
func ProbeResultOf(status int, hasVersion bool) ProbeResult {
	switch {
	case status == http.StatusOK:
		return ProbeFresh
	case status >= http.StatusInternalServerError && !hasVersion:
		return ProbeFailed
	}
	return ProbeStale
}

// Probes chooses the endpoint that a session starts at. It is a port of client/core/src/probes.rs.
type Probes struct {
	untried     []int
	failed      []int
	outstanding int
	best        int
	hasResponse bool
	nextAt      time.Duration
	until       time.Duration
}

// NewProbes begins with the endpoint first, which is also the choice if none responds.
func NewProbes(count, first int, now time.Duration) *Probes {
	p := &Probes{best: first, nextAt: now, until: now + probeTimeMax}
	if count > 1 {
		for i := range count {
			p.untried = append(p.untried, (first+i)%count)
		}
	}
	return p
}

// AreDone reports whether Best is final.
func (p *Probes) AreDone(now time.Duration) bool {
	return now >= p.until || p.outstanding == 0 && len(p.untried) == 0
}

// Best returns the best endpoint so far.
func (p *Probes) Best() int { return p.best }

// Due returns the endpoints to probe now.
func (p *Probes) Due(now time.Duration) (due []int) {
	switch {
	case p.hasResponse && len(p.untried) > 0:
		due, p.untried = p.untried, nil
	case now >= p.nextAt && len(p.untried) > 0:
		due, p.untried = p.untried[:1], p.untried[1:]
	case now >= p.nextAt && len(p.failed) > 0:
		due, p.failed = p.failed[:1], p.failed[1:]
	default:
		return nil
	}
	p.outstanding += len(due)
	p.nextAt = now + probeInterval
	return due
}

// WakeAt returns when to call AreDone and Due again, unless a result comes first.
func (p *Probes) WakeAt() time.Duration {
	if len(p.untried) == 0 && len(p.failed) == 0 {
		return p.until
	}
	return min(p.nextAt, p.until)
}

// OnResult takes the result of a probe.
func (p *Probes) OnResult(endpoint int, result ProbeResult, now time.Duration) {
	p.outstanding--
	switch {
	case result == ProbeFresh:
		p.best, p.until = endpoint, now
	case result == ProbeStale && !p.hasResponse:
		p.best, p.until, p.hasResponse = endpoint, now+freshWaitMax, true
	case result == ProbeFailed:
		p.failed = append(p.failed, endpoint)
		if len(p.untried) > 0 {
			p.nextAt = now
		}
	}
}

package session

import (
	"net/http"
	"time"
)

const (
	probeInterval = 300 * time.Millisecond
	freshWaitMax  = 500 * time.Millisecond
	// ProbeTimeMax limits the wait for a probe's response.
	ProbeTimeMax = 4 * time.Second
	// firstChoiceWaitMax is how long only the first choices are probed at the start.
	firstChoiceWaitMax = time.Second
	// returnInterval is the time between probes of the first choices while the session is at a fallback.
	returnInterval = 5 * time.Second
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

	firstChoices   int   // 0 without fallbacks
	secondRound    []int // all endpoints, while only the first choices are probed
	hasFirstChoice bool  // whether best is a first choice that responded
}

// NewProbes begins with the endpoint first, which is also the choice if none responds.
func NewProbes(count, first int, now time.Duration) *Probes {
	p := &Probes{best: first, nextAt: now, until: now + ProbeTimeMax}
	if count > 1 {
		p.untried = rotation(count, first)
	}
	return p
}

// Probes returns the probes for this session's start.
func (s *Session) Probes(now time.Duration) *Probes {
	e, count := &s.endpoints, len(s.endpoints.all)
	if s.settings.Fallbacks == 0 {
		return NewProbes(count, e.current, now)
	}
	return &Probes{
		best: e.current, nextAt: now, until: now + firstChoiceWaitMax, firstChoices: e.firstChoices,
		untried:     rotation(e.firstChoices, e.current),
		secondRound: rotation(count, e.firstChoices+e.random.index(s.settings.Fallbacks)),
	}
}

func rotation(count, first int) (endpoints []int) {
	for i := range count {
		endpoints = append(endpoints, (first+i)%count)
	}
	return endpoints
}

// AreDone reports whether Best is final.
func (p *Probes) AreDone(now time.Duration) bool { return p.secondRound == nil && p.isRoundOver(now) }

func (p *Probes) isRoundOver(now time.Duration) bool {
	return now >= p.until || p.outstanding == 0 && len(p.untried) == 0
}

// Best returns the best endpoint so far.
func (p *Probes) Best() int { return p.best }

// Due returns the endpoints to probe now.
func (p *Probes) Due(now time.Duration) (due []int) {
	if p.secondRound != nil && p.isRoundOver(now) {
		p.untried, p.failed, p.secondRound = p.secondRound, nil, nil
		p.hasResponse, p.nextAt, p.until = false, now, now+ProbeTimeMax
	}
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
	switch result {
	case ProbeFresh:
		p.best, p.until, p.secondRound = endpoint, now, nil
	case ProbeStale:
		if isFirstChoice := endpoint < p.firstChoices; !p.hasFirstChoice && (isFirstChoice || !p.hasResponse) {
			p.best, p.hasFirstChoice = endpoint, isFirstChoice
		}
		if !p.hasResponse && p.secondRound == nil {
			p.until = now + freshWaitMax
		}
		p.hasResponse = true
	case ProbeFailed:
		p.failed = append(p.failed, endpoint)
		if len(p.untried) > 0 {
			p.nextAt = now
		}
	}
}

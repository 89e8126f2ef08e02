package session

import "time"

const (
	// blockedMax is how many streams in a row must bring nothing before streams are tried only occasionally.
	blockedMax       = 3
	streamAgainFirst = time.Minute
	streamAgainMax   = 15 * time.Minute
	pollHeartbeatMax = 2 * time.Second
)

// Polling says when to poll instead of streaming.
type Polling uint8

// The polling modes.
const (
	PollingAuto Polling = iota
	PollingNever
	PollingOnly
)

// polls decides when polls replace streams that a proxy buffers or cuts.
type polls struct {
	mode    Polling
	blocked int
	once    bool // the next request is a poll
	probing bool // streams and polls alternate
	// While polling, a stream is tried at streamAt, which came from this pause.
	streamAt, pause time.Duration
}

func (p *polls) areOn() bool { return p.mode == PollingOnly || p.probing || p.pause > 0 }

func (p *polls) isNext(now time.Duration) bool {
	switch {
	case p.mode != PollingAuto:
		return p.mode == PollingOnly
	case p.pause > 0:
		return now < p.streamAt
	}
	return p.once || p.blocked >= blockedMax
}

func (p *polls) streamCame() { *p = polls{mode: p.mode} }

// streamBlocked reports whether a poll comes next.
func (p *polls) streamBlocked(timedOut bool, now time.Duration) bool {
	p.blocked++
	p.once = p.once || timedOut || p.probing
	if p.pause > 0 {
		p.pause = min(2*p.pause, streamAgainMax)
		p.streamAt = now + p.pause
	}
	return p.isNext(now)
}

func (p *polls) pollCame(random Random, now time.Duration) {
	p.once = false
	if p.mode != PollingAuto || p.pause > 0 {
		return
	}
	if p.probing = p.blocked < blockedMax; !p.probing {
		p.pause = streamAgainFirst + random.between(0, streamAgainFirst)
		p.streamAt = now + p.pause
	}
}

// pollFailed starts over, because the problem may not be specific to streams.
func (p *polls) pollFailed() { p.blocked, p.once, p.probing = 0, false, false }

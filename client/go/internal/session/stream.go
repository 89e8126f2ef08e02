package session

import (
	"time"

	"pennon/internal/wire"
)

const (
	helloTimeMin   = time.Second
	helloTimeFirst = 4 * time.Second // without a fresh snapshot, or with another endpoint to try
	helloTimeMax   = 10 * time.Second
	pollTimeMax    = 30 * time.Second
	messageTimeMax = time.Minute

	heartbeatsMissedMax = 3
	silenceLong         = 3 * time.Second
	silenceMin          = 200 * time.Millisecond
	silenceMax          = 5 * time.Minute

	// streamTimeMax limits how far the clocks of node and client can drift apart within one stream.
	streamTimeMax = 15 * time.Minute
)

// stream is a stream or poll whose request was sent.
type stream struct {
	// works is set by a message other than a hello that announces data, which a buffering proxy may pass on alone.
	works     bool
	helloMax  time.Duration
	started   time.Duration // before the request was written
	renewAt   time.Duration
	heardAt   time.Duration
	messageAt time.Duration
	// underway is the shortest known transit time of request and message. Every age includes it.
	underway time.Duration
	hello    *hello
	// visibility is published with each snapshot, delta or heartbeat, so that it describes the held flags.
	visibility *wire.Visibility
}

type hello struct {
	clusterID string
	bound     time.Duration
	heartbeat time.Duration
	fullSince time.Duration // since when only a snapshot can follow, or Never
	proof     proof         // the best of this stream
	at        time.Duration
}

func (h *hello) awaitsSnapshot() bool { return h.fullSince != Never }

// lateness is what a stream's deadline means.
type lateness uint8

const (
	lateHello lateness = iota
	lateSilent
	lateMessage
	lateStale
	lateRenewal // nothing is wrong
)

func (l lateness) failure() failure {
	if l == lateHello || l == lateMessage {
		return failure{kind: refused} // The node may be overloaded.
	}
	return failure{kind: unanswered}
}

func (l lateness) error() *wire.Error {
	return wire.Errorf(wire.Timeout, "%s", map[lateness]string{
		lateHello:   "the node took too long to answer",
		lateSilent:  "the stream is unresponsive",
		lateMessage: "a message took too long to arrive",
		lateStale:   "the node cannot prove that its state is fresh",
	}[l])
}

type deadline struct {
	at  time.Duration
	why lateness
}

func (d deadline) orEarlier(at time.Duration, why lateness) deadline {
	if at < d.at {
		return deadline{at, why}
	}
	return d
}

// hurried is the time for a hello while polls keep a snapshot with this bound fresh, or without a snapshot (0).
func hurried(bound time.Duration) time.Duration {
	if bound == 0 {
		return helloTimeFirst
	}
	return clamp(bound/4, silenceMin, helloTimeMax)
}

// beforeStale is the time for a hello that leaves enough for a poll before the snapshot turns stale.
func beforeStale(age, bound time.Duration) time.Duration {
	if age > bound {
		return helloTimeFirst
	}
	forPoll := bound / 4
	return clamp(max(bound-age-forPoll, forPoll), helloTimeMin, helloTimeMax)
}

// proof limits the open time to what the client's own clock allows.
func (s *stream) proof(m *wire.Message, now time.Duration) proof {
	return proof{s.started + clamp(now-s.started, 0, m.Open), m.FreshAge}
}

func (s *stream) note(m *wire.Message, now time.Duration) {
	s.heardAt, s.messageAt = now, now
	if m.Name == wire.VisibilityEvent || m.Name == wire.ProposalEvent {
		return // It has no times, and a buffering proxy may pass it on with the hello.
	}
	s.underway = clamp(now-s.started-m.Open, 0, s.underway)
	s.works = s.works || m.Name != wire.Hello || m.Intent == wire.IntentNone
}

// greet takes a hello. A node sends another when the bound changes.
func (s *stream) greet(h *hello) {
	if before := s.hello; before != nil {
		h.fullSince, h.proof, h.at = min(before.fullSince, h.fullSince), before.proof.fresher(h.proof), before.at
	}
	s.hello = h
}

// deadline takes the time from which another endpoint may be tried.
func (s *stream) deadline(otherAt time.Duration) deadline {
	h := s.hello
	if h == nil {
		return deadline{s.started + s.helloMax, lateHello}
	}
	silence := h.heartbeat * heartbeatsMissedMax
	if !h.awaitsSnapshot() {
		silence = min(silence, max(silenceLong, h.heartbeat*3/2))
	}
	silence = clamp(silence, silenceMin, silenceMax)
	first := deadline{s.heardAt + silence, lateSilent}
	if silence <= messageTimeMax {
		first = first.orEarlier(s.messageAt+messageTimeMax, lateMessage)
	}
	first = first.orEarlier(s.renewAt, lateRenewal)
	if h.awaitsSnapshot() {
		return first.orEarlier(h.fullSince+messageTimeMax, lateMessage)
	}

	// From this age on, another node may be fresher.
	aged := min(max(h.bound/2, 2*h.heartbeat), silenceMax)
	settled := h.at + aged
	if s.underway > aged/2 {
		// A request that was handled late inflates every age of its stream.
		first = first.orEarlier(settled, lateRenewal)
	}
	if otherAt != Never {
		return first.orEarlier(max(h.proof.freshUntil(aged), settled, otherAt), lateStale)
	}
	if s.heardAt > s.messageAt {
		return first // A large message is arriving.
	}
	// One URL may lead to several nodes. The renewal time doubles as this stream's random number.
	spread := float64(s.renewAt-s.started-streamTimeMax*3/4) / float64(streamTimeMax/4)
	return first.orEarlier(max(h.proof.freshUntil(h.bound), h.at+scale(h.bound, 1+spread)), lateRenewal)
}

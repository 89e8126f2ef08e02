// Package session decides when a client connects, polls, acknowledges and saves. It has no clock and does no IO.
//
// It is a port of client/core/src/session.rs, and must replay the traces in client/conformance/sessions. The held
// snapshot never goes back, comes from one cluster, and is fresh only by a proof that covers its version.
package session

import (
	"math"
	"time"

	"pennon/internal/wire"
)

// Never is later than any instant.
const Never = time.Duration(math.MaxInt64)

const (
	dialTimeMax = 3 * time.Second
	// haste is the longest time for each stage of an attempt whose node may be the second one that hangs.
	haste = time.Second
	// moveTimeMax is the longest pause before another endpoint that may be tried at once.
	moveTimeMax = 100 * time.Millisecond
)

// Settings do not change during a session.
type Settings struct {
	Environment  string
	Endpoints    []string      // 1 to 64
	Fallbacks    int           // how many of the last endpoints are fallbacks
	StalenessMax time.Duration // 0 if the environment's bound applies
	Polling      Polling
	Random       Random
	// Preloads gets a full snapshot with a poll, which is compressed, and then streams from its version. The traces
	// have it off.
	Preloads bool
}

// Status is the session's state, apart from the snapshot.
type Status struct {
	Endpoint        int
	Connected       bool
	Polling         bool
	TokenRejected   bool
	HasAcknowledged bool
	Acknowledged    uint64
	Failures        uint64
	Responses       uint64 // messages and polls
	LastError       *wire.Error
}

type phase uint8

const (
	idle phase = iota
	waiting
	dialing
	streaming
)

// Session is the state machine of one client.
type Session struct {
	settings Settings
	status   Status
	held     *Held

	phase   phase
	until   time.Duration // the end of waiting or dialing
	request Effect        // the current or last Connect or Poll
	began   time.Duration
	reached bool
	stream  stream
	probeAt time.Duration // Never unless the session is at a fallback

	wantsFull   bool
	hasUpdated  bool // whether a snapshot or delta has arrived
	hasOldToken bool // whether the token changed after the attempt began

	isPreloading bool // whether the attempt is the poll before a stream
	isWithheld   bool // whether held came from that poll and is not published yet

	endpoints endpoints
	receipts  receipts
	polls     polls
	saves     saves
}

// New makes a session that waits for Start.
func New(settings Settings) *Session {
	count := len(settings.Endpoints)
	firstChoices := count - settings.Fallbacks
	s := &Session{settings: settings, polls: polls{mode: settings.Polling}, probeAt: Never}
	s.endpoints = endpoints{all: make([]health, count), firstChoices: firstChoices, current: settings.Random.index(firstChoices), random: settings.Random}
	s.receipts = receipts{part: settings.Random(), due: Never}
	return s
}

// StartAt sets the endpoint of the first attempt. Call it before Start.
func (s *Session) StartAt(endpoint int) { s.endpoints.current = endpoint }

// Held returns nil before the first snapshot.
func (s *Session) Held() *Held { return s.held }

// Status returns the current status.
func (s *Session) Status() Status {
	status := s.status
	status.Endpoint, status.Polling, status.Connected = s.endpoints.current, s.polls.areOn(), s.hello() != nil
	return status
}

// WakeAt returns when the next Tick is due.
func (s *Session) WakeAt(now time.Duration) time.Duration {
	at := min(s.saves.wakeAt(), s.probeAt)
	switch s.phase {
	case waiting, dialing:
		at = min(at, s.until)
	case streaming:
		at = min(at, s.stream.deadline(s.endpoints.otherAt()).at)
	}
	if s.held != nil && s.held.IsFresh(now) {
		at = min(at, now+s.held.bound-s.held.proof.age(now)+1)
	}
	if s.mayAcknowledge() {
		at = min(at, s.receipts.wakeAt(s.held.Version))
	}
	return at
}

// OnEvent returns what to do, in order.
func (s *Session) OnEvent(event Event, now time.Duration) []Effect {
	effects := s.handle(event, now)
	// A preloaded snapshot waits until the stream opens or fails, so that `--ack delivered` counts a client that is ready.
	if s.isWithheld && (s.hello() != nil || s.phase == waiting) {
		s.isWithheld = false
		effects = append(effects, Effect{Kind: Publish})
	}
	// A receipt follows Publish, so it names a version that evaluations already see.
	if s.mayAcknowledge() {
		if receipt := s.receipts.next(s.held, s.endpoints.current, now); receipt != nil {
			effects = append(effects, *receipt)
		}
	}
	if s.held != nil && s.saves.begin(now) {
		effects = append(effects, Effect{Kind: Save})
	}
	return append(effects, s.dueProbes(now)...)
}

// dueProbes probes the first choices periodically while the session is at a fallback.
func (s *Session) dueProbes(now time.Duration) (probes []Effect) {
	switch {
	case !s.endpoints.isAtFallback():
		s.probeAt = Never
	case s.probeAt == Never:
		s.probeAt = now + returnInterval
	case now >= s.probeAt:
		s.probeAt = now + returnInterval
		for endpoint := range s.endpoints.firstChoices {
			probes = append(probes, Effect{Kind: Probe, Endpoint: endpoint})
		}
	}
	return probes
}

func (s *Session) handle(event Event, now time.Duration) []Effect {
	isDialing := s.phase == dialing && event.Attempt == s.request.Attempt
	isStreaming := s.phase == streaming && event.Attempt == s.request.Attempt
	switch kind := event.Kind; {
	case kind == Tick:
		return s.onTick(now)
	case kind == Restored && s.phase == idle:
		return s.onRestored(event.Restored)
	case kind == Caching:
		s.saves.isOn = true
	case kind == Start && s.phase == idle:
		return []Effect{s.connect(now)}
	case kind == Reached && isDialing:
		s.until, s.reached = now+min(s.handshakeTime(), s.patience(now)), true
	case kind == Requested && isDialing:
		s.onRequested(now)
	case kind == Bytes && isStreaming:
		s.stream.heardAt = now
	case kind == Message && isStreaming:
		return s.onMessage(event.Message, now)
	case kind == Polled && isStreaming && s.request.Kind == Poll:
		return s.onPolled(event.Message, now)
	case kind == Failed && (isDialing || isStreaming):
		return s.onFailed(event.Err, now)
	case kind == Receipt:
		if sent := s.receipts.landed(event.Receipt, event.OK); sent != nil && event.OK {
			s.status.HasAcknowledged, s.status.Acknowledged = true, max(s.status.Acknowledged, sent.Readable)
		}
	case kind == Saved:
		s.saves.saved(event.OK)
	case kind == ProbedFresh:
		if s.endpoints.returnTo(event.Endpoint, now) {
			return s.close(now)
		}
	}
	return nil
}

func (s *Session) hello() *hello {
	if s.phase != streaming {
		return nil
	}
	return s.stream.hello
}

// mayAcknowledge reports whether the node of the stream, or of the last poll, has the held snapshot's cluster.
func (s *Session) mayAcknowledge() bool {
	if h := s.hello(); h != nil {
		return s.held != nil && s.held.ClusterID == h.clusterID
	}
	return s.held != nil && s.phase == waiting && s.receipts.areOpen()
}

func (s *Session) onRestored(stored *Stored) []Effect {
	if s.held != nil && stored.Snapshot.Version <= s.held.Version {
		return nil
	}
	held := Held{ClusterID: stored.ClusterID, proof: proof{freshAge: ageUnknown}}
	s.held = held.withSnapshot(stored.Snapshot).withBound(stored.Bound, s.settings.StalenessMax)
	return []Effect{{Kind: Publish}}
}

// TokenChanged notes that requests carry a new token. It can move WakeAt.
func (s *Session) TokenChanged(now time.Duration) {
	s.hasOldToken = true
	if !s.status.TokenRejected {
		return
	}
	clear(s.endpoints.all)
	if s.phase == waiting {
		s.until = now
	}
}

func (s *Session) onTick(now time.Duration) []Effect {
	switch {
	case s.phase == waiting && now >= s.until:
		return []Effect{s.connect(now)}
	case s.phase == dialing && now >= s.until:
		how := failure{kind: unanswered}
		if s.reached {
			how.kind = refused
		}
		return s.leave(wire.Errorf(wire.Timeout, "connecting took too long"), how, now)
	case s.phase != streaming:
		return nil
	}
	switch due := s.stream.deadline(s.endpoints.otherAt()); {
	case now < due.at:
		return nil
	case due.why == lateRenewal:
		return s.reconnect(now)
	default:
		return s.leave(due.why.error(), due.why.failure(), now)
	}
}

// isInHaste reports whether the client has left a node, and has a choice of others. It may be missing a kill switch meanwhile.
func (s *Session) isInHaste(now time.Duration) bool {
	isMoving := s.held != nil && s.request.Attempt > 1
	// One stream that is given up early is enough. Several would make a client of a busy cluster poll.
	streamsWork := s.polls.blocked == 0 && !s.polls.areOn()
	hasChoice := s.endpoints.hasUntried(now) || s.endpoints.mayHaveOthersBehind()
	return isMoving && streamsWork && hasChoice
}

// patience is the longest time for a handshake, and for a hello.
func (s *Session) patience(now time.Duration) time.Duration {
	if s.isInHaste(now) {
		return haste
	}
	// A node that is silent may hang, so the next one gets its turn early. Once all have failed, they may be
	// overloaded or the link slow, and leaving early would only repeat the work.
	if s.endpoints.hasUntried(now) {
		return helloTimeFirst
	}
	return helloTimeMax
}

func (s *Session) handshakeTime() time.Duration {
	switch {
	case s.held == nil, s.isPreloading, s.isWithheld:
		return hurried(0)
	case s.polls.areOn():
		return hurried(s.held.bound)
	}
	return helloTimeMax
}

func (s *Session) onRequested(now time.Duration) {
	s.phase = streaming
	s.stream = stream{started: now, heardAt: now, messageAt: now, underway: Never, renewAt: now + streamTimeMax}
	isAuto := s.settings.Polling == PollingAuto
	isStreamingNormally := s.held != nil && !s.polls.areOn()
	if s.request.Kind == Connect {
		s.stream.renewAt = now + s.settings.Random.between(0.75, streamTimeMax)
	}
	switch {
	case s.isPreloading, s.isWithheld:
		s.stream.helloMax = s.handshakeTime()
	case s.request.Kind == Connect && isAuto && isStreamingNormally:
		s.stream.helloMax = beforeStale(s.held.proof.age(now), s.held.bound)
	case s.request.Kind == Connect, s.held == nil && isAuto, isStreamingNormally:
		s.stream.helloMax = s.handshakeTime()
	default:
		s.stream.helloMax = pollTimeMax
	}
	if s.request.Kind == Connect {
		s.stream.helloMax = min(s.stream.helloMax, s.patience(now))
	}
}

func (s *Session) onFailed(err *wire.Error, now time.Duration) []Effect {
	if err.IsDenied() && s.hasOldToken {
		return s.close(now)
	}
	// A proxy may deny only the poll.
	s.status.TokenRejected = s.status.TokenRejected || err.IsDenied() && !s.isPreloading
	return s.leave(err, failureOf(err), now)
}

// connect opens a connection to the current endpoint.
func (s *Session) connect(now time.Duration) Effect {
	s.request = Effect{Kind: Poll, Attempt: s.request.Attempt + 1, Endpoint: s.endpoints.current}
	if s.held != nil {
		s.request.ClusterID, s.request.Version, s.request.Resumes = s.held.ClusterID, s.held.Version, s.canResume()
	}
	s.isPreloading = !s.isPreloading && s.shouldPreload(now)
	if !s.isPreloading && !s.polls.isNext(now) {
		s.request.Kind = Connect
		s.receipts.close()
	}
	s.phase, s.began, s.until, s.reached, s.hasOldToken = dialing, now, now+dialTimeMax, false, false
	if s.isInHaste(now) {
		s.until = now + haste
	}
	return s.request
}

func (s *Session) reconnect(now time.Duration) []Effect {
	return []Effect{{Kind: Disconnect}, s.connect(now)}
}

// shouldPreload reports whether a stream would begin with a snapshot that a poll can replace.
func (s *Session) shouldPreload(now time.Duration) bool {
	if !s.settings.Preloads || s.settings.Polling != PollingAuto || s.polls.areOn() || s.polls.isNext(now) {
		return false
	}
	// No stream resumes from blocked flags, so they would arrive twice.
	return s.held == nil || !s.canResume() && len(s.held.Blocked) == 0
}

func (s *Session) canResume() bool {
	// An upgraded node must send blocked flags again, and a stored cache can have substitutes.
	return !s.wantsFull && s.held.ClusterID != "" && len(s.held.Blocked) == 0 && (s.hasUpdated || !s.held.HasSubstitutes())
}

// leave gives up a connection after a failure.
func (s *Session) leave(err *wire.Error, how failure, now time.Duration) []Effect {
	if s.isPreloading && s.phase == streaming {
		return s.reconnect(now) // The endpoint is reachable, so the stream may work.
	}
	if h := s.hello(); how.kind == unanswered && h != nil && h.awaitsSnapshot() {
		how.kind = refused // Building another snapshot is expensive for the node.
	}
	s.noteFailure(err)
	if s.shouldPollSameEndpoint(err, now) {
		return s.close(now)
	}
	s.endpoints.failed(how, now)
	return s.turn(moveTimeMax, now)
}

func (s *Session) noteFailure(err *wire.Error) {
	located := *err
	located.Endpoint = s.settings.Endpoints[s.endpoints.current]
	s.status.LastError = &located
	s.status.Failures++
}

// shouldPollSameEndpoint also records what the failure says about streams.
func (s *Session) shouldPollSameEndpoint(err *wire.Error, now time.Duration) bool {
	timedOut, wasPolling := err.Kind == wire.Timeout, s.polls.areOn()
	switch {
	case s.request.Kind == Poll:
		if s.phase == streaming {
			s.polls.pollFailed()
		}
		return false
	case s.hello() != nil:
		return timedOut && !s.stream.works && s.polls.streamBlocked(true, now) && wasPolling
	case s.phase == streaming && err.Status == 0:
		// After a first timeout the node may hang, so a client with a snapshot polls the next one.
		return s.polls.streamBlocked(timedOut, now) && (wasPolling || !timedOut || s.held == nil)
	}
	return wasPolling && s.polls.streamBlocked(false, now)
}

// part leaves a node that is shutting down. Its clients spread out, as far as they stay fresh.
func (s *Session) part(retry, now time.Duration) []Effect {
	retry = min(retry, retryMax)
	s.endpoints.away(retry, now)
	if s.held != nil {
		retry = min(retry, s.held.bound/4)
	}
	return s.turn(retry, now)
}

// turn closes the connection and moves to the next endpoint, after a pause of up to spread.
func (s *Session) turn(spread, now time.Duration) []Effect {
	earliest := s.endpoints.turn(s.began, now)
	return s.close(max(earliest, now+s.settings.Random.between(0, spread)))
}

func (s *Session) close(until time.Duration) []Effect {
	s.receipts.close()
	s.phase, s.until, s.isPreloading = waiting, until, false
	return []Effect{{Kind: Disconnect}}
}

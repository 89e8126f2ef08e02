package session

import (
	"slices"
	"time"

	"pennon/internal/wire"
)

const (
	backoffFirst = 100 * time.Millisecond
	backoffMax   = 10 * time.Second
	// unansweredMax limits the time between attempts while no node responds at all.
	unansweredMax = 1500 * time.Millisecond
	// deniedTime is the least delay after a rejected token.
	deniedTime = 5 * time.Second
	// retryMax is the longest delay that a node can ask for.
	retryMax = time.Minute
)

type failureKind uint8

const (
	unanswered failureKind = iota
	later                  // the node asked for a delay
	refused                // the node responded, and is unlikely to respond differently soon
)

type failure struct {
	kind  failureKind
	delay time.Duration
}

func failureOf(err *wire.Error) failure {
	var delay time.Duration
	if err.RetryAfter != nil {
		delay = min(*err.RetryAfter, retryMax)
	}
	switch {
	case err.IsDenied():
		return failure{refused, max(delay, deniedTime)}
	case err.RetryAfter != nil:
		return failure{later, delay}
	case err.Kind == wire.Unreachable:
		return failure{kind: unanswered}
	}
	return failure{kind: refused}
}

type health struct {
	failures int
	failedAt time.Duration
	until    time.Duration // avoided until then, if there is another endpoint
	spared   time.Duration // not tried before then in any case
	returns  int           // from a fallback, since the last success
}

// endpoints chooses the next endpoint, with jittered backoff.
type endpoints struct {
	all          []health
	firstChoices int // the others are fallbacks
	// tried has a bit for each endpoint that failed since the last success.
	tried   uint64
	current int
	random  Random
}

func (e *endpoints) isAtFallback() bool { return e.current >= e.firstChoices }

func (e *endpoints) succeeded() { e.all[e.current], e.tried = health{}, 0 }

// returnTo moves from a fallback to a first choice whose backoff has passed, and reports whether it did.
func (e *endpoints) returnTo(firstChoice int, now time.Duration) bool {
	h := &e.all[firstChoice]
	if !e.isAtFallback() || now < h.until {
		return false
	}
	// A node can be ready and still reject this client, so each failed return doubles the wait.
	if h.returns > 0 && now < h.failedAt+returnInterval<<min(h.returns, doublingsMax) {
		return false
	}
	e.current, *h = firstChoice, health{returns: h.returns + 1}
	return true
}

func (e *endpoints) failed(how failure, now time.Duration) {
	h := &e.all[e.current]
	pause := e.random.between(0, min(backoffFirst<<min(h.failures, 16), backoffMax))
	h.failures++
	e.tried |= 1 << e.current
	h.failedAt, h.until = now, now+pause
	if how.kind == unanswered {
		return
	}
	delay := how.delay + e.random.between(0, how.delay/4)
	h.until = now + max(pause, delay)
	h.spared = h.until
	if how.kind == later {
		h.spared = now + delay
	}
}

// away notes that the current node is shutting down, which is not a failure.
func (e *endpoints) away(delay, now time.Duration) {
	h := &e.all[e.current]
	h.until = now + delay + e.random.between(0, delay)
	h.spared = h.until
}

// otherAt returns when another endpoint may be tried, or Never.
func (e *endpoints) otherAt() time.Duration {
	at := Never
	for i, h := range e.all {
		if i != e.current {
			at = min(at, h.until)
		}
	}
	return at
}

// hasUntried reports whether another endpoint may be tried now, and has not failed since the last success.
func (e *endpoints) hasUntried(now time.Duration) bool {
	for i, h := range e.all {
		if i != e.current && h.until <= now && e.tried&(1<<i) == 0 {
			return true
		}
	}
	return false
}

// mayHaveOthersBehind reports whether a lone endpoint has only just lost its stream. It is often a load balancer, with other nodes behind it.
func (e *endpoints) mayHaveOthersBehind() bool {
	return len(e.all) == 1 && e.all[0].failures <= 1
}

// turn moves to the next endpoint and returns when it may be tried. began is when the last attempt did.
func (e *endpoints) turn(began, now time.Duration) time.Duration {
	limit := max(began+e.random.between(0.25, unansweredMax), now)
	at := func(i int) time.Duration { return min(e.all[i].until, max(e.all[i].spared, limit)) }
	if ready := e.ready(now); len(ready) > 0 {
		e.current = ready[e.random.index(len(ready))]
		return at(e.current)
	}
	e.current = 0
	for i, h := range e.all {
		if at(i) < at(e.current) || at(i) == at(e.current) && h.until < e.all[e.current].until {
			e.current = i
		}
	}
	return at(e.current)
}

// ready returns the endpoints that may be tried now and whose last failure is the oldest.
func (e *endpoints) ready(now time.Duration) (ready []int) {
	for i, h := range e.all {
		if h.until <= now {
			ready = append(ready, i)
		}
	}
	// A first choice has priority once per outage. Otherwise two that time out would alternate, because each one's
	// backoff passes during the other's attempt, and no fallback would be tried.
	lacksPriority := func(i int) bool { return i >= e.firstChoices || e.tried&(1<<i) != 0 }
	if preferred := slices.DeleteFunc(slices.Clone(ready), lacksPriority); e.firstChoices < len(e.all) && len(preferred) > 0 {
		ready = preferred
	}
	if len(ready) > 1 {
		ready = slices.DeleteFunc(ready, func(i int) bool { return i == e.current })
	}
	oldest := Never
	for _, i := range ready {
		oldest = min(oldest, e.all[i].failedAt)
	}
	return slices.DeleteFunc(ready, func(i int) bool { return e.all[i].failedAt != oldest })
}

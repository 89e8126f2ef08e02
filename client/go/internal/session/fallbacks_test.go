package session

import (
	"net/http"
	"reflect"
	"testing"
	"time"

	"pennon/internal/wire"
)

func expect[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// withFallbacks makes a session whose random choices are the last first choice and the last fallback.
func withFallbacks(firstChoices, fallbacks int) *Session {
	return New(Settings{
		Endpoints: make([]string, firstChoices+fallbacks), Fallbacks: fallbacks,
		Polling: PollingNever, Random: func() float64 { return 0.9 },
	})
}

func startedAt(endpoint int, s *Session) *Session {
	s.StartAt(endpoint)
	s.OnEvent(Event{Kind: Start}, 0)
	return s
}

// fail ends the current attempt, connects again, and returns the new endpoint.
func fail(s *Session, status int, now time.Duration) int {
	s.OnEvent(Event{Kind: Failed, Attempt: s.request.Attempt, Err: &wire.Error{Kind: wire.Refused, Status: status}}, now)
	s.OnEvent(Event{Kind: Tick}, s.until)
	return s.request.Endpoint
}

func TestASingleFreshFirstChoiceIsTheOnlyOneProbed(t *testing.T) {
	p := withFallbacks(1, 2).Probes(0)
	expect(t, p.Due(0), []int{0})
	expect(t, p.Due(999*time.Millisecond), nil)
	p.OnResult(0, ProbeFresh, 999*time.Millisecond)
	expect(t, []any{p.AreDone(999 * time.Millisecond), p.Best()}, []any{true, 0})
}

func TestFallbacksAreProbedAfterASecond(t *testing.T) {
	p := withFallbacks(2, 2).Probes(0)
	expect(t, p.Due(0), []int{1})
	p.OnResult(1, ProbeStale, 0)
	expect(t, p.Due(0), []int{0})
	expect(t, []any{p.WakeAt(), p.AreDone(time.Second)}, []any{time.Second, false})
	expect(t, p.Due(time.Second), []int{3})
	p.OnResult(3, ProbeFresh, time.Second)
	expect(t, []any{p.AreDone(time.Second), p.Best()}, []any{true, 3})
}

func TestAStaleFirstChoiceIsPreferredToAStaleFallback(t *testing.T) {
	for _, one := range []struct {
		firstRound, secondRound ProbeResult
		best                    int
	}{{ProbeStale, ProbeFailed, 0}, {ProbeFailed, ProbeStale, 0}, {ProbeFailed, ProbeFailed, 1}} {
		p := withFallbacks(1, 1).Probes(0)
		expect(t, p.Due(0), []int{0})
		p.OnResult(0, one.firstRound, 0)
		expect(t, p.Due(0), []int{1})
		p.OnResult(1, ProbeStale, 0)
		expect(t, p.Due(0), []int{0})
		p.OnResult(0, one.secondRound, 0)
		expect(t, []any{p.AreDone(0), p.Best()}, []any{true, one.best})
	}
}

func TestEachFirstChoiceIsTriedOnceBeforeAFallback(t *testing.T) {
	s := startedAt(0, withFallbacks(2, 2))
	expect(t, fail(s, 0, time.Second), 1)
	expect(t, fail(s, 0, 4*time.Second), 3)
	s.endpoints.succeeded()
	expect(t, fail(s, 0, time.Minute), 0)
}

func TestFirstChoicesAreProbedOnlyFromAFallback(t *testing.T) {
	s := startedAt(2, withFallbacks(2, 1))
	expect(t, s.dueProbes(returnInterval-1), nil)
	expect(t, s.dueProbes(returnInterval), []Effect{{Kind: Probe}, {Kind: Probe, Endpoint: 1}})
	expect(t, s.dueProbes(2*returnInterval-1), nil)
	s.OnEvent(Event{Kind: ProbedFresh}, 2*returnInterval-1)
	expect(t, s.dueProbes(time.Hour), nil)
}

func TestAReturnToAFirstChoiceIsNoFailure(t *testing.T) {
	s := startedAt(2, withFallbacks(2, 1))
	expect(t, s.OnEvent(Event{Kind: ProbedFresh, Endpoint: 1}, 0), []Effect{{Kind: Disconnect}})
	expect(t, s.OnEvent(Event{Kind: Tick}, 0), []Effect{{Kind: Connect, Attempt: 2, Endpoint: 1}})
	expect(t, s.OnEvent(Event{Kind: ProbedFresh, Endpoint: 0}, 0), nil)
	expect(t, s.Status(), Status{Endpoint: 1})
}

func TestAReturnWaitsForTheBackoffAndClearsIt(t *testing.T) {
	s := startedAt(0, withFallbacks(1, 1))
	expect(t, fail(s, http.StatusUnauthorized, 0), 1)
	s.OnEvent(Event{Kind: ProbedFresh}, deniedTime)
	expect(t, s.Status().Endpoint, 1)
	s.OnEvent(Event{Kind: ProbedFresh}, 2*deniedTime)
	expect(t, []any{s.Status().Endpoint, s.endpoints.all[0]}, []any{0, health{returns: 1}})
}

func TestEachFailedReturnDoublesTheWait(t *testing.T) {
	s, now := startedAt(1, withFallbacks(1, 1)), time.Duration(0)
	for _, seconds := range []time.Duration{10, 20, 40, 80, 160, 320, 320} {
		expect(t, s.endpoints.returnTo(0, now), true)
		expect(t, fail(s, http.StatusUnauthorized, now), 1)
		now += seconds * time.Second
		expect(t, s.endpoints.returnTo(0, now-1), false)
	}
}

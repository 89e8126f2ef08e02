package session

import (
	"net/http"
	"testing"
	"time"

	"pennon/internal/eval"
	"pennon/internal/wire"
)

func preloading(polling Polling) *Session {
	return New(Settings{Endpoints: []string{"node"}, Polling: polling, Preloads: true, Random: func() float64 { return 0.5 }})
}

// afterRequest has sent the poll, as attempt 1.
func afterRequest() *Session {
	s := preloading(PollingAuto)
	s.OnEvent(Event{Kind: Start}, 0)
	s.OnEvent(Event{Kind: Requested, Attempt: 1}, 0)
	return s
}

func polled(clusterAge time.Duration) Event {
	return Event{Kind: Polled, Attempt: 1, Message: &wire.Message{
		Name: wire.Snapshot, Intent: wire.IntentFull, ClusterID: "c", Version: 7, Bound: time.Minute, FreshAge: clusterAge,
		Visibility: &wire.Visibility{},
	}}
}

func TestOnlyAnAutomaticClientThatCannotResumePreloads(t *testing.T) {
	snapshot, err := eval.Load(1, nil)
	expect(t, err, nil)
	for _, one := range []struct {
		polling Polling
		stored  *Stored
		first   EffectKind
	}{
		{PollingAuto, nil, Poll},
		{PollingAuto, &Stored{Snapshot: snapshot}, Poll},
		{PollingAuto, &Stored{Snapshot: snapshot, ClusterID: "c"}, Connect},
		{PollingNever, nil, Connect},
	} {
		s := preloading(one.polling)
		if one.stored != nil {
			s.OnEvent(Event{Kind: Restored, Restored: one.stored}, 0)
		}
		expect(t, s.OnEvent(Event{Kind: Start}, 0)[0].Kind, one.first)
	}
}

func TestAPreloadedSnapshotIsPublishedWhenTheStreamOpens(t *testing.T) {
	for _, age := range []time.Duration{0, time.Hour} {
		s := afterRequest()
		expect(t, s.OnEvent(polled(age), 0), []Effect{{Kind: Disconnect}, {Kind: Connect, Attempt: 2, Resumes: true, Version: 7, ClusterID: "c"}})
		expect(t, s.OnEvent(Event{Kind: Requested, Attempt: 2}, 0), nil)
		hello := &wire.Message{Name: wire.Hello, Intent: wire.IntentNone, ClusterID: "c", Version: 7, Bound: time.Minute, Heartbeat: time.Second, FreshAge: age}
		expect(t, s.OnEvent(Event{Kind: Message, Attempt: 2, Message: hello}, 0), []Effect{{Kind: Publish}})
		expect(t, []bool{s.Held().IsFresh(0), s.Held().Visibility != nil}, []bool{age == 0, true})
		expect(t, s.Status(), Status{Connected: true, Responses: 2})
		expect(t, s.OnEvent(Event{Kind: Tick}, time.Second), []Effect{{Kind: Acknowledge, Receipt: 1, Version: 7, Readable: 7}})
	}
}

func TestAPreloadedSnapshotIsPublishedWhenTheStreamTimesOut(t *testing.T) {
	s := afterRequest()
	s.OnEvent(polled(0), 0)
	s.OnEvent(Event{Kind: Requested, Attempt: 2}, 0)
	expect(t, s.OnEvent(Event{Kind: Tick}, helloTimeFirst), []Effect{{Kind: Disconnect}, {Kind: Publish}})
}

func TestAFailedPreloadIsFollowedByAStreamAndNotCounted(t *testing.T) {
	invalid := polled(0)
	invalid.Message.States = append(invalid.Message.States, "?")
	denied := Event{Kind: Failed, Attempt: 1, Err: &wire.Error{Kind: wire.Refused, Status: http.StatusForbidden}}
	for _, event := range []Event{invalid, denied, {Kind: Tick}} {
		s := afterRequest()
		expect(t, s.OnEvent(event, helloTimeFirst), []Effect{{Kind: Disconnect}, {Kind: Connect, Attempt: 2}})
		expect(t, s.Status(), Status{})
	}
}

func TestAnUnreachableNodeCountsOnceAndIsPreloadedAgain(t *testing.T) {
	s := preloading(PollingAuto)
	s.OnEvent(Event{Kind: Start}, 0)
	fail(s, 0, 0)
	expect(t, []any{s.Status().Failures, s.request}, []any{uint64(1), Effect{Kind: Poll, Attempt: 2}})
}

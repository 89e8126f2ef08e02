package session

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"testing"
	"time"

	"pennon/internal/eval"
	"pennon/internal/kit"
	"pennon/internal/wire"
)

type object = map[string]any

// traceFile is described in client/conformance/sessions/README.md.
type traceFile struct {
	Format   int
	Messages []struct {
		Event string
		Data  object
	}
	Traces []trace
}

type trace struct {
	Name     string
	Settings struct {
		Environment, Polling string
		Endpoints            int
		StalenessMax         uint64 `json:"staleness_max_ms"`
	}
	Draws []float64
	Steps []step
}

type step struct {
	At               uint64 `json:"at_ms"`
	Event, Error     string
	Attempt, Receipt uint64
	Message, Status  int
	OK               bool
	ClusterID        string  `json:"cluster_id"`
	Bound            uint64  `json:"staleness_bound_ms"`
	Open             uint64  `json:"open_ms"`
	FreshAge         uint64  `json:"fresh_age_ms"`
	RetryAfter       *uint64 `json:"retry_after_ms"`
	Draws            []float64
	Effects          []object
	State            object
}

var (
	eventKinds = map[string]EventKind{
		"restored": Restored, "caching": Caching, "start": Start, "tick": Tick, "reached": Reached, "requested": Requested,
		"bytes": Bytes, "message": Message, "polled": Polled, "failed": Failed, "receipt": Receipt, "saved": Saved,
	}
	errorKinds = map[string]wire.ErrorKind{
		"unreachable": wire.Unreachable, "timeout": wire.Timeout, "protocol": wire.Protocol, "refused": wire.Refused,
	}
	effectNames = map[EffectKind]string{
		Connect: "connect", Poll: "poll", Disconnect: "disconnect", Publish: "publish", Acknowledge: "acknowledge", Save: "save",
	}
)

func TestTraces(t *testing.T) {
	for _, path := range kit.Glob(t, "client/conformance/sessions/*.json") {
		file := kit.Decode[traceFile](t, kit.Read(t, path))
		if file.Format != 1 || len(file.Traces) == 0 {
			t.Fatalf("%s has format %d and %d traces", path, file.Format, len(file.Traces))
		}
		for _, one := range file.Traces {
			t.Run(filepath.Base(path)+"/"+one.Name, func(t *testing.T) { file.replay(t, one) })
		}
	}
}

func (f *traceFile) replay(t *testing.T, one trace) {
	draws := one.Draws
	s := New(Settings{
		Environment:  one.Settings.Environment,
		Endpoints:    make([]string, one.Settings.Endpoints),
		StalenessMax: wire.Millis(one.Settings.StalenessMax),
		Polling:      map[string]Polling{"auto": PollingAuto, "never": PollingNever, "only": PollingOnly}[one.Settings.Polling],
		Random: func() (draw float64) {
			if len(draws) == 0 {
				t.Fatal("too many random draws")
			}
			draw, draws = draws[0], draws[1:]
			return draw
		},
	})
	want := observe(s, 0)
	for i, step := range one.Steps {
		draws = append(draws, step.Draws...)
		now := wire.Millis(step.At)
		var effects []object
		if step.Event == "token_changed" {
			s.TokenChanged(now)
		} else {
			for _, effect := range s.OnEvent(f.event(t, one, step), now) {
				effects = append(effects, describe(effect))
			}
		}
		maps.Copy(want, step.State)
		got := observe(s, now)
		if ours, theirs := number(got["wake_ns"]), number(want["wake_ns"]); ours >= 0 && theirs >= 0 && max(ours-theirs, theirs-ours) <= 1000 {
			got["wake_ns"] = want["wake_ns"]
		}
		if len(draws) > 0 || text(effects) != text(step.Effects) || text(got) != text(want) {
			t.Fatalf("step %d, %s at %d ms, %d draws left\n got %s %s\nwant %s %s",
				i, step.Event, step.At, len(draws), text(effects), text(got), text(step.Effects), text(want))
		}
	}
}

func text(value any) string {
	data, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(data)
}

// number is -1 for null.
func number(value any) int64 {
	parsed := int64(-1)
	if err := json.Unmarshal([]byte(text(value)), &parsed); err != nil {
		panic(err)
	}
	return parsed
}

func (f *traceFile) event(t *testing.T, one trace, step step) Event {
	kind, ok := eventKinds[step.Event]
	if !ok {
		t.Fatalf("unknown event %s", step.Event)
	}
	event := Event{Kind: kind, Attempt: step.Attempt, Receipt: step.Receipt, OK: step.OK}
	switch kind {
	case Failed:
		event.Err = &wire.Error{Kind: errorKinds[step.Error], Err: fmt.Errorf("%s", step.Error), Status: step.Status}
		if step.RetryAfter != nil {
			delay := wire.Millis(*step.RetryAfter)
			event.Err.RetryAfter = &delay
		}
	case Message:
		event.Message = f.message(t, step)
	case Polled:
		m := f.message(t, step)
		m.Environment, m.ClusterID, m.Bound = one.Settings.Environment, step.ClusterID, wire.Millis(step.Bound)
		m.Intent = map[string]string{wire.Snapshot: wire.IntentFull, wire.Delta: wire.IntentChanges, wire.Heartbeat: wire.IntentNone}[m.Name]
		event.Message = m
	case Restored:
		m := f.message(t, step)
		snapshot, err := eval.Load(m.Version, m.States)
		if err != nil {
			t.Fatal(err)
		}
		event.Restored = &Stored{snapshot, step.ClusterID, wire.Millis(step.Bound)}
	}
	return event
}

func (f *traceFile) message(t *testing.T, step step) *wire.Message {
	data := object{"open_ms": step.Open, "fresh_age_ms": step.FreshAge}
	maps.Copy(data, f.Messages[step.Message].Data)
	m, err := wire.DecodeEvent(f.Messages[step.Message].Event, []byte(text(data)))
	if m == nil {
		t.Fatalf("message %d: %v", step.Message, err)
	}
	return m
}

func orNull(isPresent bool, value any) any {
	if !isPresent {
		return nil
	}
	return value
}

func describe(e Effect) object {
	fields := object{"effect": effectNames[e.Kind]}
	switch e.Kind {
	case Connect, Poll:
		fields["attempt"], fields["endpoint"] = e.Attempt, e.Endpoint
		fields["since"], fields["cluster_id"] = orNull(e.Resumes, e.Version), orNull(e.ClusterID != "", e.ClusterID)
	case Acknowledge:
		fields["receipt"], fields["endpoint"], fields["version"] = e.Receipt, e.Endpoint, e.Readable
	}
	return fields
}

func observe(s *Session, now time.Duration) object {
	status, wake := s.Status(), s.WakeAt(now)
	state := object{
		"wake_ns": orNull(wake != Never, wake), "version": nil, "digest": nil, "fresh": false, "proved_ms": nil,
		"connected": status.Connected, "polling": status.Polling, "token_rejected": status.TokenRejected,
		"acknowledged": orNull(status.HasAcknowledged, status.Acknowledged), "failures": status.Failures,
	}
	if held := s.Held(); held != nil {
		age, isKnown := held.Age(now)
		state["version"], state["digest"], state["fresh"] = held.Version, held.Digest.String(), held.IsFresh(now)
		state["proved_ms"] = orNull(isKnown && age <= 1e12*time.Millisecond, (now - age).Milliseconds())
	}
	return state
}

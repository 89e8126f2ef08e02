package pennon

import (
	"encoding/json"
	"fmt"
	"math"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"pennon/internal/eval"
	"pennon/internal/rawjson"
	"pennon/internal/session"
)

var ada = Subject{Key: "ada"}

func serving(key, value string) json.RawMessage {
	return flagState(key, 1, object{"type": "json", "variants": object{"on": json.RawMessage(value), "off": nil}})
}

func TestTypedGetters(t *testing.T) {
	for value, want := range map[string][]any{
		`true`:                 {true, int64(7), 0.5, "none"},
		`"é\n"`:                {false, int64(7), 0.5, "é\n"},
		`3.0`:                  {false, int64(3), 3.0, "none"},
		`1.5`:                  {false, int64(7), 1.5, "none"},
		`1234567890123456789`:  {false, int64(1234567890123456789), 1234567890123456789.0, "none"},
		`-9223372036854775808`: {false, int64(math.MinInt64), float64(math.MinInt64), "none"},
		`9223372036854775808`:  {false, int64(7), float64(1 << 63), "none"},
		`1e18`:                 {false, int64(7), 1e18, "none"},
		`null`:                 {false, int64(7), 0.5, "none"},
		`[1]`:                  {false, int64(7), 0.5, "none"},
	} {
		c, _ := offline(t, serving("f", value))
		expect(t, []any{c.IsEnabled("f", ada), c.Int("f", ada, 7), c.Float("f", ada, 0.5), c.String("f", ada, "none")}, want)
	}
}

func TestJSONLeavesTheDefaultUnlessTheWholeValueFits(t *testing.T) {
	type limits struct {
		Rows int
		ID   uint64
	}
	c, _ := offline(t, serving("good", `{"ID":18446744073709551615}`), serving("bad", `{"ID":"x","Rows":1}`), serving("null", `null`))
	for flag, want := range map[string]limits{"good": {ID: math.MaxUint64}, "bad": {Rows: 20}, "null": {Rows: 20}, "unknown": {Rows: 20}} {
		got := limits{Rows: 20}
		expect(t, c.JSON(flag, ada, &got), flag == "good")
		expect(t, got, want)
	}
	expect(t, c.JSON("good", ada, nil), false)
}

func TestJSONKeepsLargeIntegersInUntypedTargets(t *testing.T) {
	c, _ := offline(t, serving("f", `{"ID":9007199254740993,"Rest":{"ids":[18446744073709551615,2]}}`))
	var typed struct {
		ID   any
		Rest map[string]any
	}
	var untyped any
	expect(t, c.JSON("f", ada, &typed) && c.JSON("f", ada, &untyped), true)
	want := object{"ID": int64(9007199254740993), "Rest": object{"ids": []any{uint64(math.MaxUint64), 2.0}}}
	expect[any](t, untyped, want)
	expect(t, object{"ID": typed.ID, "Rest": typed.Rest}, want)
}

func TestStaleResults(t *testing.T) {
	c, _ := offline(t, flagState("plain", 1, nil), flagState("careful", 1, object{"on_stale": "default", "track": true}))
	c.shared.Held.Store(session.Fixed(c.snapshot(), false, 0))
	expect(t, []bool{c.IsEnabled("plain", ada), c.IsEnabled("careful", ada)}, []bool{true, false})
	expect(t, c.Details("careful", ada), Details{Reason: ReasonStale, Enabled: true, Age: AgeUnknown, Version: 1, ConfigVersion: 1})
	expect(t, c.Status().EventsRecorded, 0)
}

func TestPinnedFlagsStayAtTheirVersion(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, nil))
	pinned := c.Pin()
	publish(t, c, 2, flagState("f", 2, object{"enabled": false}))
	expect(t, []bool{pinned.IsEnabled("f", ada), c.IsEnabled("f", ada)}, []bool{true, false})
	expect(t, pinned.AllFlags(ada)["f"].Version, 1)
}

func TestExposureModes(t *testing.T) {
	for mode, want := range map[Exposures][]uint64{ExposuresAutomatic: {1, 2}, ExposuresExplicit: {0, 1}, ExposuresOff: {0, 0}} {
		base, _ := offline(t, flagState("tracked", 1, object{"track": true}), flagState("plain", 2, nil))
		c := newClient(base.shared, ServeLastGood, mode)
		c.IsEnabled("tracked", ada)
		c.IsEnabled("plain", ada)
		automatic := c.Status().EventsRecorded
		c.RecordExposure("plain", ada)
		c.RecordExposure("unknown", ada)
		expect(t, []uint64{automatic, c.Status().EventsRecorded}, want)
	}
}

func TestConcurrentEvaluationsRecordEachExposureOnce(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, object{"track": true}))
	var running sync.WaitGroup
	for range 4 {
		running.Add(1)
		go func() {
			defer running.Done()
			for n := range 500 {
				c.IsEnabled("f", Subject{Key: strconv.Itoa(n)})
			}
		}()
	}
	running.Wait()
	for range 500 {
		expect(t, c.shared.Recorder.Pop() != nil, true)
	}
	expect(t, c.shared.Recorder.Pop(), nil)
}

func TestCommonAttributeTypesDoNotAllocate(t *testing.T) {
	var clauses []object
	text := "x"
	attributes := object{
		"time": time.Now(), "named": plan("x"), "small": uint16(300), "pointer": &text, "bytes": []byte("x"),
		"texts": []string{"x"}, "numbers": []int{300}, "nested": object{"a": object{"b": 1}},
	}
	for name := range attributes {
		if name == "nested" {
			name = "nested.a.b"
		}
		clauses = append(clauses, object{"attribute": name, "op": "in", "values": []any{"other"}, "negate": true, "lenient": true})
	}
	c, _ := offline(t, flagState("f", 1, when(clauses...)))
	subject := Subject{"ada", attributes}
	expect(t, c.IsEnabled("f", subject), true)
	expect(t, testing.AllocsPerRun(10, func() { c.IsEnabled("f", subject) }), 0)
}

// chain makes flags in which each needs the one before it four times.
func chain(length int) (states []json.RawMessage) {
	states = append(states, flagState("f0", 1, nil))
	for n := 1; n <= length; n++ {
		needs := object{"flag": fmt.Sprint("f", n-1), "variants": []string{"on"}}
		states = append(states, flagState(fmt.Sprint("f", n), 1, object{"prerequisites": []any{needs, needs, needs, needs}}))
	}
	return states
}

func TestSharedPrerequisitesAreEvaluatedOnce(t *testing.T) {
	// Without a memo this would take 4^20 steps.
	c, _ := offline(t, chain(20)...)
	expect(t, c.IsEnabled("f20", ada), true)
	expect(t, testing.AllocsPerRun(10, func() { c.IsEnabled("f20", ada) }), 0)
}

func TestUnsoundGraphsServeTheOffVariant(t *testing.T) {
	cycle := flagState("cycle", 1, object{"prerequisites": []any{object{"flag": "cycle", "variants": []string{"on"}}}})
	c, _ := offline(t, append(chain(21), cycle)...)
	for _, flag := range []string{"f21", "cycle"} {
		d := c.Details(flag, ada)
		expect(t, []any{d.Variant, d.Reason, d.Detail}, []any{"off", ReasonPrerequisiteFailed, "GRAPH_UNSOUND"})
	}
}

func TestAChangeNamesTheFlagsThatUseWhatChanged(t *testing.T) {
	states := append(chain(2), flagState("other", 1, nil))
	c, _ := offline(t, states...)
	changes := make(chan Change)
	c.OnChange(func(change Change) { changes <- change })
	publish(t, c, 2, states[1:]...)
	expect(t, <-changes, Change{2, []string{"f0", "f1", "f2"}})
}

func TestSlowAndPanickingCallbacksHarmNothing(t *testing.T) {
	c, log := offline(t)
	release, slow, quick := make(chan struct{}), make(chan Change, 9), make(chan Change)
	c.OnChange(func(Change) { panic("oops") })
	c.OnChange(func(change Change) {
		slow <- change
		<-release
	})
	c.OnChange(func(change Change) { quick <- change })
	var states []json.RawMessage
	for n, key := range []string{"a", "b", "c"} {
		states = append(states, flagState(key, 1, nil))
		publish(t, c, uint64(n+2), states...)
		expect(t, (<-quick).Flags, []string{key})
		eventually(t, "the panic and the slow callback", func() bool { return log.count("panic=oops") == n+1 && len(slow) == 1 })
	}
	close(release)
	expect(t, []Change{<-slow, <-slow}, []Change{{2, []string{"a"}}, {4, []string{"b", "c"}}})
}

func TestMemoryStaysFlatOver10000Deltas(t *testing.T) {
	heap := func() int64 {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	c, _ := offline(t, append(chain(3), flagState("new-1", 0, nil))...)
	c.OnChange(func(Change) {})
	var before int64
	for version := uint64(2); version <= 10_100; version++ {
		if version == 100 {
			before = heap()
		}
		// Each delta changes a flag that others use, adds one and removes one.
		delta := &eval.Delta{
			From: version - 1, To: version,
			Upserts: []rawjson.Value{
				rawjson.Value(flagState("f0", version, when(clause("country", "in", fmt.Sprint("country-", version))))),
				rawjson.Value(flagState(fmt.Sprint("new-", version), 0, nil)),
			},
			Removals: []eval.Key{{Kind: eval.KindFlag, Name: fmt.Sprint("new-", version-1)}},
			Digest:   eval.ReadDigest(&rawjson.Reader{}, rawjson.Field{Value: rawjson.Quote(digest(version + 3))}),
		}
		next, err := c.snapshot().Apply(delta)
		expect(t, err, nil)
		c.shared.Held.Store(session.Fixed(next, true, 0))
		c.shared.Changed.Notify()
		expect(t, c.Pin().IsEnabled("f3", Subject{"ada", object{"country": fmt.Sprint("country-", version)}}), true)
	}
	// Keeping as little as 16 bytes per delta would exceed this.
	if growth := heap() - before; growth > 128<<10 {
		t.Fatalf("the heap grew by %d bytes", growth)
	}
	runtime.KeepAlive(c)
}

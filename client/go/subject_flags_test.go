package pennon

import (
	"fmt"
	"strings"
	"testing"

	"pennon/internal/clock"
	"pennon/internal/session"
	"pennon/internal/wire"
)

func TestForHasEveryGetter(t *testing.T) {
	c, _ := offline(t, serving("b", `true`), serving("i", `3`), serving("f", `1.5`), serving("s", `"blue"`))
	flags := c.For(ada)
	expect(t, []any{flags.IsEnabled("b"), flags.Int("i", 7), flags.Float("f", 7), flags.String("s", "")}, []any{true, int64(3), 1.5, "blue"})
	expect(t, []any{flags.Bool("s", true), flags.Int("s", 7), flags.Float("s", 7), flags.String("b", "none")}, []any{true, int64(7), 7.0, "none"})
	value, details := flags.BoolDetails("b", false)
	expect(t, []any{value, details.Variant}, []any{true, "on"})
	expect(t, flags.TypedDetails("b", Value.isText).Detail, DetailTypeMismatch)
	expect(t, len(flags.AllFlags()), 4)
}

func TestForStaysAtItsVersion(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, nil))
	flags := c.For(ada)
	publish(t, c, 2, flagState("f", 2, object{"enabled": false}))
	version, _ := flags.Version()
	expect(t, []any{version, flags.IsEnabled("f"), c.For(ada).IsEnabled("f")}, []any{uint64(1), true, false})
}

func TestForFollowsKillSwitchesOnceItIsStale(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, nil))
	c.shared.Held.Store(session.Fixed(c.snapshot(), false, clock.Now()))
	flags := c.For(ada)
	publish(t, c, 2, flagState("f", 2, object{"enabled": false}))
	expect(t, flags.IsEnabled("f"), false)
}

type countedText struct{ calls *int }

func (c countedText) String() string {
	*c.calls++
	return "pro"
}

func TestForConvertsEachAttributeOnce(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, when(clause("plan", "in", "pro"))))
	for _, others := range []int{0, 7, 8, 100} {
		calls := 0
		attributes := object{"plan": countedText{&calls}}
		for n := range others {
			attributes[fmt.Sprint("a", n)] = n
		}
		flags := c.For(Subject{"ada", attributes})
		clear(attributes)
		expect(t, []any{flags.IsEnabled("f"), flags.IsEnabled("f"), calls}, []any{true, true, 1})
	}
}

func TestForAllocatesOnlyACopyOfTheKey(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, when(clause("country", "in", "DE"))))
	expect(t, testing.AllocsPerRun(10, func() {
		flags := c.For(Subject{"ada", object{"country": "DE", "seats": 3}})
		flags.IsEnabled("f")
		flags.Details("f")
	}), 1)
}

func TestForRecordsEventsOfItsSubject(t *testing.T) {
	c, _ := offline(t, flagState("tracked", 1, object{"track": true}), flagState("plain", 2, nil))
	flags, shoes := c.For(Subject{"a\xff", object{"country": "DE"}}), object{"category": "shoes"}
	flags.IsEnabled("tracked")
	flags.Details("plain")
	flags.RecordExposure("plain")
	flags.Track("m")
	flags.TrackValue("m", 1)
	flags.TrackWith("m", shoes)
	flags.TrackValueWith("m", 2, shoes)
	flags.TrackOnce("m", "a", shoes)
	flags.TrackValueOnce("m", "b", 3, shoes)
	var events []string
	for event := c.shared.Recorder.Pop(); event != nil; event = c.shared.Recorder.Pop() {
		expect(t, event.SubjectKey, "a\ufffd")
		if event.Exposure != nil {
			events = append(events, event.Flag)
		} else {
			events = append(events, fmt.Sprintf("%s %q %s %v", event.Metric, event.GivenID, encode(event.Value), event.Withheld))
		}
	}
	expect(t, events, []string{
		"tracked", "plain", `m "" null map[]`, `m "" 1 map[]`, `m "" null map[category:shoes]`, `m "" 2 map[category:shoes]`,
		`m "a" null map[category:shoes]`, `m "b" 3 map[category:shoes]`,
	})
}

func TestForGivesABrowserItsAttributesButNoHost(t *testing.T) {
	c, _ := offline(t, flagState("canary", 1, when(clause("$host", "in", "web-1"))), flagState("local", 1, when(clause("country", "in", "DE"))))
	c.held.Load().Visibility = &wire.Visibility{}
	subject := Subject{"ada", object{"$host": "web-1", "country": "DE"}}
	page := c.For(subject).BrowserFlags("")
	expect(t, page, c.BrowserFlags(subject, ""))
	expect(t, []int{strings.Count(page, `"value":true`), strings.Count(page, `"value":false`)}, []int{1, 1})
}

package pennontest_test

import (
	"fmt"
	"reflect"
	"testing"

	"pennon"
	"pennon/pennontest"
)

var ada, bob = pennon.Subject{Key: "ada"}, pennon.Subject{Key: "bob"}

func expect[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestValuesBySubject(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"rows": 50})
	flags.Set("color", pennontest.Flag{Subjects: map[string]any{"ada": "<red>"}})
	expect(t, flags.Int("rows", ada, 20), 50)
	expect(t, []string{flags.String("color", ada, "none"), flags.String("color", bob, "none")}, []string{"<red>", "none"})
	flags.Remove("rows")
	expect(t, flags.Int("rows", ada, 20), 20)
}

func TestAPointerToAFlagIsThatFlag(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"f": &pennontest.Flag{Value: true}})
	expect(t, flags.IsEnabled("f", ada), true)
}

func TestEventsAreKept(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"tracked": pennontest.Flag{Value: true, Track: true}, "plain": true})
	for range 2 {
		flags.IsEnabled("tracked", ada)
		flags.IsEnabled("plain", ada)
	}
	flags.TrackValue("revenue", "ada", 19.5)
	expect(t, flags.Exposures(), []pennontest.Exposure{{Flag: "tracked", SubjectKey: "ada", Variant: "value"}})
	expect(t, flags.Outcomes(), []pennontest.Outcome{{Metric: "revenue", SubjectKey: "ada", Value: 19.5, HasValue: true}})
}

func TestCallbacksRunBeforeASetterReturnsAndCanSetFlags(t *testing.T) {
	flags := pennontest.New(t, nil)
	var seen []string
	unsubscribe := flags.OnChange(func(change pennon.Change) {
		if seen = append(seen, change.Flags...); len(seen) == 1 {
			flags.Set("b", true)
		}
	})
	flags.OnFreshness(func(fresh bool) { seen = append(seen, fmt.Sprint(fresh)) })
	flags.Set("a", true)
	flags.SetStale(true)
	unsubscribe()
	flags.Set("c", true)
	expect(t, seen, []string{"a", "b", "false"})
}

func TestStalePolicy(t *testing.T) {
	flags := pennontest.NewWithPolicy(t, map[string]any{"f": true}, pennon.ReturnDefault)
	expect(t, flags.IsEnabled("f", ada), true)
	flags.SetStale(true)
	expect(t, []any{flags.IsEnabled("f", ada), flags.Details("f", ada).Reason}, []any{false, pennon.ReasonStale})
}

type failures struct {
	testing.TB
	count int
}

func (f *failures) Fatalf(string, ...any) { f.count++ }

func TestAnInvalidFlagFailsTheTest(t *testing.T) {
	failed := &failures{TB: t}
	flags := pennontest.New(failed, nil)
	flags.Set("a b", true)
	flags.Set("f", func() {})
	expect(t, []int{failed.count, len(flags.AllFlags(ada))}, []int{2, 0})
}

func TestEveryFlagIsVisibleToBrowsers(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"rows": 50})
	want := `{"version":1,"subject_key":"ada","flags":[{"key":"rows","reason":"STATIC","variant":"value","metadata":{"config_version":1},"value":50}]}`
	for _, application := range []string{"", "shop"} {
		if got := flags.BrowserFlags(pennon.Subject{Key: "ada"}, application); got != want {
			t.Errorf("application %q: got %s", application, got)
		}
	}
}

func TestReadsListWhatWasPassed(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"f": true})
	attributes := map[string]any{"country": "DE", "seats": uint8(3)}
	flags.IsEnabled("f", pennon.Subject{Key: "ada", Attributes: attributes})
	flags.For(pennon.Subject{Key: "bob", Attributes: attributes}).Details("f")
	attributes["country"] = "changed later"
	flags.Pin().Int("unknown", ada, 0)
	flags.AllFlags(ada)
	flags.BrowserFlags(ada, "")
	passed := map[string]any{"country": "DE", "seats": uint8(3)}
	expect(t, flags.Reads(), []pennontest.Read{
		{Flag: "f", SubjectKey: "ada", Attributes: passed},
		{Flag: "f", SubjectKey: "bob", Attributes: passed},
		{Flag: "unknown", SubjectKey: "ada"},
	})
}

func TestOnlyTheLatestReadsAreKept(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"f": true})
	for n := range 10_002 {
		flags.IsEnabled("f", pennon.Subject{Key: fmt.Sprint(n)})
	}
	reads := flags.Reads()
	expect(t, []any{len(reads), reads[0].SubjectKey, reads[9_999].SubjectKey}, []any{10_000, "2", "10001"})
}

func TestAnOutcomeShowsItsIDAsGiven(t *testing.T) {
	flags := pennontest.New(t, nil)
	flags.TrackOnce("purchase", "ada", "order 1001", nil)
	expect(t, flags.Outcomes(), []pennontest.Outcome{{Metric: "purchase", SubjectKey: "ada", ID: "order 1001"}})
}

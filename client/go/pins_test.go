package pennon

import (
	"encoding/json"
	"strings"
	"testing"

	"pennon/internal/clock"
	"pennon/internal/kit"
	"pennon/internal/session"
	"pennon/internal/wire"
)

type pinsKit struct {
	Says  string
	Cases []struct {
		Why, Flag, From string
		Fresh, Stale    any
	}
	Pinned, Current struct {
		Version uint64
		States  []json.RawMessage
	}
}

// pinAndUpdate pins the kit's first snapshot, and then gives the client the second.
func pinAndUpdate(t *testing.T, file pinsKit, isFresh bool) (*Flags, *logs) {
	c, log := offline(t)
	publish(t, c, file.Pinned.Version, file.Pinned.States...)
	held := session.Fixed(c.snapshot(), isFresh, clock.Now())
	held.Visibility = &wire.Visibility{}
	c.shared.Held.Store(held)
	pinned := c.Pin()
	publish(t, c, file.Current.Version, file.Current.States...)
	c.held.Load().Visibility = &wire.Visibility{}
	return pinned, log
}

// expectValue checks that every way of reading a flag gives this value.
func expectValue(t *testing.T, flags *Flags, flag string, want any) {
	t.Helper()
	var got any
	flags.JSON(flag, ada, &got)
	expect(t, got, want)

	var gotForSubject any
	flags.For(ada).JSON(flag, &gotForSubject)
	expect(t, gotForSubject, want)

	var wantJSON string
	if want != nil {
		wantJSON = string(encode(want))
	}
	if value := flags.Details(flag, ada).Value; value.Exists() || want != nil {
		expect(t, string(value.JSON()), wantJSON)
	}
	if value := flags.AllFlags(ada)[flag].Value; value.Exists() {
		expect(t, string(value.JSON()), wantJSON)
	}
	var page struct{ Flags []browserFlag }
	expect(t, json.Unmarshal([]byte(flags.BrowserFlags(ada, "")), &page), nil)
	for _, item := range page.Flags {
		if item.Key == flag {
			expect(t, string(item.Value), wantJSON)
		}
	}
}

func TestAFreshPinKeepsEveryValue(t *testing.T) {
	file := kit.Load[pinsKit](t, "pins.json")
	pinned, log := pinAndUpdate(t, file, true)
	for _, one := range file.Cases {
		t.Run(one.Why, func(t *testing.T) { expectValue(t, pinned, one.Flag, one.Fresh) })
	}
	expect(t, log.count(file.Says), 0)
	expect(t, testing.AllocsPerRun(10, func() { pinned.IsEnabled("grandchild", ada) }), 0)
}

func TestAStalePinReadsAsTheKitSaysAndWarnsOnce(t *testing.T) {
	file := kit.Load[pinsKit](t, "pins.json")
	pinned, log := pinAndUpdate(t, file, false)
	versions := map[string]uint64{"pinned": file.Pinned.Version, "current": file.Current.Version}
	for _, one := range file.Cases {
		t.Run(one.Why, func(t *testing.T) {
			expectValue(t, pinned, one.Flag, one.Stale)
			expect(t, pinned.Details(one.Flag, ada).Version, versions[one.From])
		})
	}
	expect(t, log.count(file.Says), 1)
	version, _ := pinned.Version()
	expect(t, version, file.Pinned.Version)
}

func TestABrowserGetsNoCurrentValueOfAFlagThatBecameServerOnly(t *testing.T) {
	pinned, _ := pinAndUpdate(t, kit.Load[pinsKit](t, "pins.json"), false)
	pinned.shared.Held.Load().Visibility.ServerOnly = map[string]bool{"layout": true}
	page := pinned.BrowserFlags(ada, "")
	expect(t, strings.Contains(page, `"sale"`), true)
	expect(t, strings.Contains(page, `"layout"`), false)
}

func TestAPinFromBeforeTheFirstSnapshotFollowsKillSwitches(t *testing.T) {
	file := kit.Load[pinsKit](t, "pins.json")
	c, log := offline(t)
	c.shared.Held.Store(nil)
	pinned := c.Pin()
	publish(t, c, file.Current.Version, file.Current.States...)
	expect(t, pinned.Bool("sale", ada, true), false)
	expect(t, pinned.Bool("steady", ada, false), false)
	expect(t, log.count(file.Says), 1)
}

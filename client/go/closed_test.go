package pennon

import (
	"encoding/json"
	"testing"
	"time"

	"pennon/internal/clock"
	"pennon/internal/events"
	"pennon/internal/kit"
	"pennon/internal/live"
	"pennon/internal/session"
)

func TestStoppedCases(t *testing.T) {
	states := kit.Load[struct {
		Snapshot struct{ States []json.RawMessage }
	}](t, "usage.json").Snapshot.States
	file := kit.Load[struct {
		Says, Cause string
		Cases       []struct {
			Why, Snapshot, Getter, Flag string
			StalePolicy                 StalePolicy `json:"stale_policy"`
			Pinned, Closed              bool
			Warnings                    int
			Logged                      []string
		}
	}](t, "stopped.json")
	expect(t, len(file.Cases) > 0, true)
	source, _ := offline(t, states...)
	for _, one := range file.Cases {
		t.Run(one.Why, func(t *testing.T) {
			log := &logs{}
			c := newClient(live.NewShared(events.CapacityDefault, log.logger()), one.StalePolicy, ExposuresOff)
			t.Cleanup(c.end)
			if one.Snapshot != "none" {
				c.shared.Held.Store(session.Fixed(source.snapshot(), one.Snapshot == "fresh", clock.Now()))
			}
			flags := &c.Flags
			if one.Pinned {
				flags = c.Pin()
			}
			if one.Closed {
				expect(t, c.Close(), nil)
			}
			for range 3 {
				usageRead{Subject: ada, Flag: one.Flag, Getter: one.Getter}.make(flags)
				expect(t, []int{log.count(file.Says), log.count(file.Cause)}, []int{one.Warnings, one.Warnings})
				expect(t, log.count("level="), one.Warnings+len(one.Logged))
				for _, flag := range one.Logged {
					expect(t, log.count(`\"`+flag+`\"`), 1)
				}
			}
		})
	}
}

func TestAClientThatItsConstructorClosedWarnsOnce(t *testing.T) {
	c, node, log := startScripted(t, Config{StalenessMax: time.Second})
	func() {
		defer c.Close()
		node.next("stream").serve(1, nil)
		await(t, c, 1)
	}()
	before := log.count("level=")
	eventually(t, "a stale snapshot", func() bool { return !c.Status().Fresh })
	expect(t, c.IsEnabled("f", ada), true)
	expect(t, testing.AllocsPerRun(10, func() { c.IsEnabled("f", ada) }), 0)
	expect(t, []int{log.count("level=") - before, log.count("was closed")}, []int{1, 1})
}

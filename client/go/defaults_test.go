package pennon

import (
	"encoding/json"
	"sync"
	"testing"

	"pennon/internal/kit"
	"pennon/internal/session"
	"pennon/internal/usage"
)

// reported returns the entries that the client would report now, each as its JSON.
func reported(t *testing.T, c *Client) map[string]bool {
	pending := usage.NewPending()
	c.shared.Counts.Collect(pending)
	return entrySet(kit.Decode[[]object](t, encode(pending.Due(usage.Goodbye)[0].Counts))...)
}

func entrySet(entries ...object) map[string]bool {
	set := map[string]bool{}
	for _, entry := range entries {
		set[string(encode(entry))] = true
	}
	return set
}

type readWithDefault struct {
	usageRead
	Default bool
}

func (r readWithDefault) onClient(c *Client) {
	switch r.Getter {
	case "enabled":
		c.IsEnabled(r.Flag, r.Subject)
	case "boolean":
		c.Bool(r.Flag, r.Subject, r.Default)
	default:
		r.make(&c.Flags)
	}
}

func (r readWithDefault) withDetails(c *Client) {
	if r.Getter == "boolean" {
		c.BoolDetails(r.Flag, r.Subject, r.Default)
	} else {
		r.onClient(c)
	}
}

func (r readWithDefault) forSubject(c *Client) {
	flags := c.For(r.Subject)
	map[string]func(){
		"enabled": func() { flags.IsEnabled(r.Flag) },
		"boolean": func() { flags.Bool(r.Flag, r.Default) },
		"string":  func() { flags.String(r.Flag, "") },
		"integer": func() { flags.Int(r.Flag, 0) },
		"json":    func() { flags.JSON(r.Flag, new(any)) },
		"details": func() { flags.Details(r.Flag) },
		"all":     func() { flags.AllFlags() },
	}[r.Getter]()
}

func TestDefaultsOfTheConformanceKit(t *testing.T) {
	file := kit.Load[struct {
		Snapshot struct{ States []json.RawMessage }
		Defaults []struct {
			Why    string
			Reads  []readWithDefault
			Counts []object
			Logged []string
		}
	}](t, "usage.json")
	expect(t, len(file.Defaults) > 0, true)
	for way, perform := range map[string]func(readWithDefault, *Client){
		"client": readWithDefault.onClient, "details": readWithDefault.withDetails, "For": readWithDefault.forSubject,
	} {
		for _, one := range file.Defaults {
			t.Run(way+"/"+one.Why, func(t *testing.T) {
				c, log := offline(t, file.Snapshot.States...)
				for _, read := range one.Reads {
					for range read.Times {
						perform(read, c)
					}
				}
				expect(t, reported(t, c), entrySet(one.Counts...))
				expect(t, log.count("returning the default"), len(one.Logged))
			})
		}
	}
}

func TestAReadWithoutAFreshSnapshotCountsItsDefault(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, object{"on_stale": "default"}))
	for _, held := range []*session.Held{session.Fixed(c.snapshot(), false, 0), nil} {
		c.shared.Held.Store(held)
		value, _ := c.BoolDetails("f", ada, true)
		expect(t, []bool{value, c.Bool("f", ada, true)}, []bool{true, true})
		expect(t, reported(t, c), entrySet(object{"flag": "f", "result": "default", "default": true, "count": 2}))
	}
}

func TestDefaultsStayApartAcrossThreads(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, nil))
	var running sync.WaitGroup
	for n := range 4 {
		running.Add(1)
		go func() {
			defer running.Done()
			for range 50_000 {
				c.Bool("f", ada, n == 0)
			}
		}()
	}
	running.Wait()
	expect(t, reported(t, c), entrySet(
		object{"flag": "f", "result": "variant", "name": "on", "default": true, "count": 50_000},
		object{"flag": "f", "result": "variant", "name": "on", "default": false, "count": 150_000},
	))
}

func TestCountingADefaultDoesNotAllocate(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, nil))
	expect(t, testing.AllocsPerRun(10, func() {
		for _, flag := range []string{"f", "unknown"} {
			c.Bool(flag, ada, true)
			c.BoolDetails(flag, Subject{"ada", object{"country": "DE"}}, false)
		}
	}), 0)
}

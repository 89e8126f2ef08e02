package pennon

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"pennon/internal/kit"
	"pennon/internal/session"
	"pennon/internal/usage"
)

type usageEntry struct {
	Flag, Result, Name string
	Count              uint64
	Default            *bool
}

// summed has keys such as "f variant on".
func summed(entries []usageEntry) map[string]uint64 {
	sums := map[string]uint64{}
	for _, e := range entries {
		sums[strings.TrimSpace(e.Flag+" "+e.Result+" "+e.Name)] += e.Count
	}
	return sums
}

// goodbye returns what the client would report now.
func goodbye(t *testing.T, c *Client, pending *usage.Pending) (counts map[string]uint64, lost uint64) {
	c.shared.Counts.Collect(pending)
	pending.Limit(func(flag string) bool { return c.snapshot().Flag(flag) != nil })
	var entries []usageEntry
	for _, report := range pending.Due(usage.Goodbye) {
		entries = append(entries, kit.Decode[[]usageEntry](t, encode(report.Counts))...)
		lost += report.Lost
	}
	return summed(entries), lost
}

type usageRead struct {
	Subject
	Flag, Getter string
	Times        int
}

func (r usageRead) make(c *Flags) {
	map[string]func(){
		"boolean": func() { c.Bool(r.Flag, r.Subject, false) },
		"string":  func() { c.String(r.Flag, r.Subject, "") },
		"integer": func() { c.Int(r.Flag, r.Subject, 0) },
		"number":  func() { c.Float(r.Flag, r.Subject, 0) },
		"json":    func() { c.JSON(r.Flag, r.Subject, new(any)) },
		"details": func() { c.Details(r.Flag, r.Subject) },
		"record":  func() { c.RecordExposure(r.Flag, r.Subject) },
		"all":     func() { c.AllFlags(r.Subject) },
		"browser": func() { c.BrowserFlags(r.Subject, "") },
	}[r.Getter]()
}

func TestUsageCases(t *testing.T) {
	file := kit.Load[struct {
		Snapshot struct{ States []json.RawMessage }
		Cases    []struct {
			Why       string
			Reads     []usageRead
			Counts    []usageEntry
			Exposures []map[string]string
			Logged    []string
		}
	}](t, "usage.json")
	expect(t, len(file.Cases) > 0, true)
	for _, one := range file.Cases {
		t.Run(one.Why, func(t *testing.T) {
			c, log := offline(t, file.Snapshot.States...)
			for _, read := range one.Reads {
				for range read.Times {
					read.make(&c.Flags)
				}
			}
			exposures := map[string]int{}
			for _, want := range one.Exposures {
				exposures[want["flag"]+" "+want["variant"]+" "+want["subject_key"]]++
			}
			recorded := map[string]int{}
			for event := c.shared.Recorder.Pop(); event != nil; event = c.shared.Recorder.Pop() {
				recorded[event.Flag+" "+event.Variant+" "+event.SubjectKey]++
			}
			expect(t, recorded, exposures)
			expect(t, log.count("returning the default"), len(one.Logged))
			for _, flag := range one.Logged {
				expect(t, log.count(`\"`+flag+`\"`), 1)
			}
			counts, _ := goodbye(t, c, usage.NewPending())
			expect(t, counts, summed(one.Counts))
		})
	}
}

func TestCountsAreExactAcrossSnapshotsPinsAndThreads(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, nil), flagState("removed", 1, nil))
	pinned, pending := c.Pin(), usage.NewPending()
	var running sync.WaitGroup
	for range 4 {
		running.Add(1)
		go func() {
			defer running.Done()
			for range 50_000 {
				c.IsEnabled("f", ada)
				c.IsEnabled("typo", ada)
				pinned.IsEnabled("removed", ada)
			}
		}()
	}
	for version := range uint64(200) {
		publish(t, c, version+2, flagState("f", version+2, nil))
		c.shared.Counts.Collect(pending)
	}
	running.Wait()
	counts, _ := goodbye(t, c, pending)
	expect(t, counts, map[string]uint64{"f variant on": 200_000, "typo not_found": 200_000, "removed variant on": 200_000})
}

func TestUnknownKeysAreLimitedInReportsAndLogs(t *testing.T) {
	c, log := offline(t)
	pending := usage.NewPending()
	for n := range 1000 {
		c.IsEnabled(fmt.Sprintf("%03d%s", n, strings.Repeat("é", 100)), ada)
		if n%150 == 0 {
			c.shared.Counts.Collect(pending)
		}
	}
	counts, lost := goodbye(t, c, pending)
	expect(t, []int{len(counts), int(lost), log.count("was not found")}, []int{100, 900, 256})
	for key := range counts {
		expect(t, len(key), 127+len(" not_found"))
	}
}

func TestAStaleDefaultIsNoError(t *testing.T) {
	c, log := offline(t, flagState("f", 1, object{"on_stale": "default"}))
	c.shared.Held.Store(session.Fixed(c.snapshot(), false, 0))
	c.IsEnabled("f", ada)
	c.Details("f", ada)
	counts, _ := goodbye(t, c, usage.NewPending())
	expect(t, []any{counts, log.count("default")}, []any{map[string]uint64{"f default": 2}, 0})
}

func TestAnEmptyClauseAndALayerWithIfMissingBlameNoAttribute(t *testing.T) {
	rollout := object{
		"bucket_by": "org", "algorithm": "murmur3-v1", "salt": "", "if_missing": "off", "weights": []any{object{"variant": "on", "weight": 1}},
		"experiment": object{"key": "x", "layer": object{"key": "l", "salt": "l", "range": []int{0, 10_000}}},
	}
	c, _ := offline(t, flagState("f", 1, object{"rules": []any{
		object{"id": "a", "when": []any{object{"attribute": "plan", "op": "in", "values": []any{}}}, "serve": object{"variant": "off"}},
		object{"id": "b", "when": []any{}, "serve": object{"rollout": rollout}},
	}}))
	c.IsEnabled("f", Subject{"ada", object{"plan": "pro"}})
	counts, _ := goodbye(t, c, usage.NewPending())
	expect(t, counts, map[string]uint64{"f variant on": 1})
}

func TestJSONThatDoesNotFitIsNoExposure(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, object{"track": true}))
	expect(t, c.JSON("f", ada, new(string)), false)
	expect(t, c.Status().EventsRecorded, 0)
}

func TestEveryExperimentAmongManyPrerequisitesIsExposed(t *testing.T) {
	var states []json.RawMessage
	var needs []object
	for n := range 5 {
		rollout := object{
			"bucket_by": "subject_key", "algorithm": "murmur3-v1", "salt": "", "experiment": object{"key": fmt.Sprint("x", n)},
			"weights": []any{object{"variant": "on", "weight": 1}},
		}
		rules := []any{object{"id": "r", "when": []any{}, "serve": object{"rollout": rollout}}}
		states = append(states, flagState(fmt.Sprint("p", n), uint64(n+1), object{"rules": rules}))
		needs = append(needs, object{"flag": fmt.Sprint("p", n), "variants": []string{"on"}})
	}
	c, _ := offline(t, append(states, flagState("f", 1, object{"prerequisites": needs}))...)
	c.IsEnabled("f", ada)
	expect(t, c.Status().EventsRecorded, 5)
}

type usageReport struct {
	Flags   []string
	Counts  []usageEntry
	Lost    uint64
	Closing bool
}

// startReporting reads "f" three times before the node sends a snapshot, so that the first report has all three.
func startReporting(t *testing.T, config Config) (*Client, scriptedNode) {
	c, node, _ := startScripted(t, config)
	for range 3 {
		c.IsEnabled("f", ada)
	}
	stream := node.next("stream")
	stream.w.Header().Set("Pennon-Usage", "2")
	stream.serve(1, nil)
	await(t, c, 1)
	return c, node
}

func TestTheGoodbyeFollowsTheOutcomeOfTheLastReport(t *testing.T) {
	repeated := usageReport{[]string{}, []usageEntry{{"f", "default", "", 3, new(bool)}}, 0, true}
	gap := usageReport{[]string{}, []usageEntry{{"f", "default", "", 0, new(bool)}}, 3, true}
	for _, one := range []struct {
		status  int
		version string
		want    usageReport
	}{
		{200, "", usageReport{[]string{}, []usageEntry{}, 0, true}},
		{429, "", repeated},
		{503, "1", repeated},
		{503, "", gap},
		{500, "1", gap},
	} {
		t.Run(fmt.Sprint(one.status, " ", one.version), func(t *testing.T) {
			t.Parallel()
			c, node := startReporting(t, Config{})
			first := node.next("usage")
			go c.Close() // It must not cancel the request.
			first.w.Header().Set("Pennon-Version", one.version)
			first.reply(one.status, nil)
			last := node.next("usage")
			last.reply(http.StatusOK, nil)
			expect(t, kit.Decode[usageReport](t, last.body), one.want)
		})
	}
}

func TestAReportNamesItsServiceHostAndVersion(t *testing.T) {
	t.Setenv("OTEL_SERVICE_NAME", "café shop")
	_, node := startReporting(t, Config{Host: "a+b"})
	report := node.next("usage")
	report.reply(http.StatusOK, nil)
	expect(t, []string{report.Header.Get("Pennon-Service"), report.Header.Get("Pennon-Host")}, []string{"caf%C3%A9%20shop", "a%2Bb"})
	version := strings.TrimPrefix(report.UserAgent(), "pennon-go/")
	expect(t, strings.Contains(string(kit.Read(t, kit.Path("Cargo.toml"))), "\nversion = \""+version+"\"\n"), true)
}

func TestServiceVersionsOfTheConformanceKit(t *testing.T) {
	cases := kit.Load[struct {
		Cases []struct{ Why, Option, Variable, Header string }
	}](t, "service-versions.json").Cases
	expect(t, len(cases) > 0, true)
	for _, one := range cases {
		t.Run(one.Why, func(t *testing.T) {
			t.Setenv("OTEL_RESOURCE_ATTRIBUTES", one.Variable)
			c, node, _ := startScripted(t, Config{ServiceVersion: one.Option})
			stream := node.next("stream")
			stream.w.Header().Set("Pennon-Usage", "2")
			stream.serve(1, nil)
			await(t, c, 1)
			go c.Close()
			goodbye := node.next("usage")
			goodbye.reply(http.StatusOK, nil)
			var want []string
			if one.Header != "" {
				want = []string{one.Header}
			}
			expect(t, stream.Header.Values("Pennon-Service-Version"), want)
			expect(t, goodbye.Header.Values("Pennon-Service-Version"), want)
		})
	}
}

func TestAGoodbyeThatReachesNoNodeTriesTheOthers(t *testing.T) {
	reports, servers := make(chan usageReport, 9), map[string]*httptest.Server{}
	config := Config{Environment: "production", Logger: (&logs{}).logger()}
	for range 2 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var report usageReport
			if strings.HasSuffix(r.URL.Path, "/stream") {
				w.Header().Set("Pennon-Usage", "2")
				exchange{Request: r, w: w}.serve(1, nil)
				<-r.Context().Done()
			} else if strings.HasSuffix(r.URL.Path, "/usage") && json.NewDecoder(r.Body).Decode(&report) == nil {
				reports <- report
			}
		}))
		defer server.Close()
		servers[server.URL], config.URLs = server, append(config.URLs, server.URL)
	}
	c := must(Start(config))
	await(t, c, 1)
	servers[c.Status().Endpoint].Listener.Close()
	c.IsEnabled("f", ada)
	c.Close()
	expect(t, len(reports), 1)
	expect(t, <-reports, usageReport{[]string{}, []usageEntry{{"f", "variant", "on", 1, new(bool)}}, 0, true})
}

func TestTurningStaleAndRecoveringAreLogged(t *testing.T) {
	_, node, log := startScripted(t, Config{})
	stream := node.next("stream")
	stream.serve(1, nil)
	stream.send("hello", object{
		"cluster_id": "c", "environment": "production", "intent": "none", "version": 1,
		"staleness_bound_ms": 1, "heartbeat_ms": 100_000,
	})
	stream.send("heartbeat", object{"version": 1})
	eventually(t, "the warning", func() bool { return log.count("flags are stale") == 1 })
	close(stream.done)
	node.next("stream").serve(1, nil)
	eventually(t, "the recovery", func() bool { return log.count("flags are fresh again") == 1 })
}

func TestOnDemandIsReadFromTheEnvironment(t *testing.T) {
	for value, want := range map[string]bool{"1": true, " True": true, "0": false, "": false} {
		t.Setenv("PENNON_ON_DEMAND", value)
		expect(t, ConfigFromEnv().OnDemand, want)
	}
}

package pennon

// These tests script responses that a current node does not give. jepsen-like-tests/suites/sdks uses real nodes.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// exchange is a request that waits for the test to respond.
type exchange struct {
	*http.Request
	body []byte
	w    http.ResponseWriter
	done chan struct{}
}

func (e exchange) reply(status int, body any) {
	e.w.WriteHeader(status)
	e.w.Write(encode(body))
	close(e.done)
}

func (e exchange) write(text string) {
	e.w.Header().Set("Content-Type", "text/event-stream")
	io.WriteString(e.w, text)
	e.w.(http.Flusher).Flush()
}

func (e exchange) send(name string, data object) {
	data["open_ms"], data["fresh_age_ms"] = 0, 0
	e.write(fmt.Sprintf("event: %s\ndata: %s\n\n", name, encode(data)))
}

// serve sends one flag, whose hash must be the version.
func (e exchange) serve(version uint64, fields object) {
	e.send("hello", object{
		"cluster_id": "c", "environment": "production", "intent": "full", "version": version,
		"staleness_bound_ms": 600_000, "heartbeat_ms": 100_000,
	})
	e.send("snapshot", object{"version": version, "states": []any{flagState("f", version, fields)}, "digest": digest(version)})
}

func (e exchange) change(version uint64, fields object) {
	e.send("delta", object{
		"from": version - 1, "to": version, "upserts": []any{flagState("f", version, fields)}, "removals": []any{}, "digest": digest(version),
	})
}

type scriptedNode struct {
	t        *testing.T
	requests map[string]chan exchange // by the last part of the path
}

func (n scriptedNode) next(resource string) exchange {
	n.t.Helper()
	select {
	case e := <-n.requests[resource]:
		return e
	case <-time.After(time.Minute):
		n.t.Fatalf("no request for %s", resource)
		return exchange{}
	}
}

func startScripted(t *testing.T, config Config) (*Client, scriptedNode, *logs) {
	node, log, ended := scriptedNode{t, map[string]chan exchange{}}, &logs{}, make(chan struct{})
	for _, resource := range []string{"stream", "snapshot", "receipts", "events", "exposures", "usage"} {
		node.requests[resource] = make(chan exchange)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e := exchange{r, must(io.ReadAll(r.Body)), w, make(chan struct{})}
		select {
		case node.requests[path.Base(r.URL.Path)] <- e:
		case <-r.Context().Done():
			return
		}
		select {
		case <-e.done:
		case <-ended:
		}
	}))
	config.URLs, config.Environment, config.Polling, config.Logger = []string{server.URL}, "production", cmp.Or(config.Polling, PollingNever), log.logger()
	c := must(Start(config))
	t.Cleanup(func() {
		c.Close()
		close(ended)
		server.Close()
	})
	return c, node, log
}

func await(t *testing.T, c *Client, version uint64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	expect(t, c.WaitFor(ctx, version), nil)
}

func TestABlockedFlagIsReportedAndNotAcknowledged(t *testing.T) {
	c, node, log := startScripted(t, Config{ClientID: "a b&c"})
	stream := node.next("stream")
	expect(t, stream.URL.Query().Get("client"), "a b&c")
	stream.serve(1, nil)
	withoutTables := when(clause("plan", "matches", "^p"))
	stream.change(2, withoutTables)
	stream.send("acknowledge", object{"version": 2})
	receipt := node.next("receipts")
	if receipt.Header.Get("Pennon-Needs-Upgrade") == "" { // It was for version 1.
		receipt.reply(http.StatusOK, nil)
		receipt = node.next("receipts")
	}
	expect(t, []string{string(receipt.body), receipt.Header.Get("Pennon-Needs-Upgrade")}, []string{`{"client":"a b\u0026c","version":1}`, "2"})
	expect(t, []any{c.Details("f", ada).Detail, c.Status().NeedsUpgrade}, []any{"NEEDS_UPGRADE", []string{"f"}})
	expect(t, log.count("upgrade this client"), 1)

	close(stream.done)
	stream = node.next("stream")
	expect(t, stream.URL.Query().Has("since"), false)
	stream.serve(2, nil)
	eventually(t, "the readable flag", func() bool { return c.IsEnabled("f", ada) })
}

func TestAnInvalidMessageKeepsTheSnapshot(t *testing.T) {
	c, node, _ := startScripted(t, Config{})
	stream := node.next("stream")
	stream.serve(1, nil)
	stream.write(": comment\r\nevent: novelty\r\ndata: ?\r\n\r\n")
	stream.change(2, nil)
	await(t, c, 2)
	stream.write("event: delta\ndata: {\"from\": 2, \x1b[2J\n\n")
	expect(t, node.next("stream").URL.Query().Get("since"), "2")
	eventually(t, "the failure", func() bool { return c.Status().Failures > 0 })
	expect(t, strings.HasPrefix(c.Status().LastError.Error(), "invalid delta"), true)
	expect(t, c.IsEnabled("f", ada), true)
}

type upload struct {
	Events []struct{ ID, Unit, At string }
}

func (e exchange) events() (u upload) {
	if err := json.Unmarshal(e.body, &u); err != nil {
		panic(err)
	}
	return u
}

func (e exchange) settle(detail string, outcomes ...string) {
	var results []object
	for i, outcome := range outcomes {
		results = append(results, object{"id": e.events().Events[i].ID, "outcome": outcome, "detail": detail})
	}
	e.reply(http.StatusOK, object{"results": results})
}

func flushAside(c *Client) <-chan uint64 {
	lost := make(chan uint64, 1)
	go func() { lost <- must(c.Flush(context.Background())) }()
	return lost
}

func TestAnUploadIsRetriedUnderTheSameIDs(t *testing.T) {
	c, node, log := startScripted(t, Config{})
	c.Track("signup", "ada")
	flushed := flushAside(c)
	first := node.next("events")
	c.Track("signup", "bob")
	first.reply(http.StatusServiceUnavailable, nil)
	second := node.next("events")
	expect(t, string(second.body), string(first.body))
	expect(t, second.Header.Get("Pennon-Tried-For") != "", true)
	second.settle("", "duplicate")
	node.next("events").settle("no such metric", "rejected")
	expect(t, <-flushed+<-flushAside(c), 1)
	expect(t, []uint64{c.Status().EventsSent, c.Status().EventsRejected}, []uint64{1, 1})
	expect(t, log.count("no such metric"), 1)
}

func TestAnExposureFromTheFutureIsSentAgainWithoutItsTime(t *testing.T) {
	rollout := object{
		"bucket_by": "org", "algorithm": "murmur3-v1", "salt": "", "experiment": object{"key": "x"},
		"weights": []any{object{"variant": "on", "weight": 1}},
	}
	c, node, _ := startScripted(t, Config{})
	node.next("stream").serve(1, object{"rules": []any{object{"id": "r", "when": []any{}, "serve": object{"rollout": rollout}}}})
	await(t, c, 1)
	c.IsEnabled("f", Subject{"ada", object{"org": 7}})
	flushed := flushAside(c)
	first := node.next("events")
	event := first.events().Events[0]
	expect(t, event.At != "", true)
	first.reply(http.StatusOK, object{"results": []object{{"id": event.ID, "outcome": "rejected", "code": "future-time"}}})
	second := node.next("events")
	again := second.events().Events[0]
	expect(t, []string{again.ID, again.Unit, again.At}, []string{event.ID, "7", ""})
	second.settle("", "accepted")
	expect(t, <-flushed, 0)
}

func TestEveryLossIsCountedAndLogged(t *testing.T) {
	c, node, log := startScripted(t, Config{ExposureCapacity: 1})
	c.Track("signup", "in flight")
	inFlight := node.next("events")
	c.Track("signup", "queued")
	c.Track("signup", "no room")
	c.Track("signup", "")
	expired, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := c.Flush(expired)
	expect(t, errors.Is(err, context.Canceled), true)

	inFlight.settle("", "accepted")
	node.next("events").reply(http.StatusBadRequest, nil)
	expect(t, <-flushAside(c), 3)
	expect(t, c.Close(), nil)
	c.Track("signup", "too late")
	expect(t, c.Close().Error(), "1 exposures or outcomes were dropped or rejected")
	for _, cause := range []string{"1 did not fit", "1 had an invalid", "1 were rejected", "1 were not sent"} {
		expect(t, log.count(cause), 1)
	}
}

func TestATokenFileIsReadAgainUntilItHasANewToken(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	expect(t, os.WriteFile(file, []byte("old\n"), 0o600), nil)
	c, node, log := startScripted(t, Config{TokenFile: file})
	stream := node.next("stream")
	expect(t, os.Remove(file), nil)
	stream.reply(http.StatusUnauthorized, nil)
	eventually(t, "the rejection", func() bool { return c.Status().TokenRejected })
	expect(t, log.count("keeping the old token"), 1)

	expect(t, os.WriteFile(file, []byte("\xff\xfen\x00e\x00w\x00\r\x00\n\x00"), 0o600), nil)
	for stream = node.next("stream"); stream.Header.Get("Authorization") != "Bearer new"; stream = node.next("stream") {
		stream.reply(http.StatusUnauthorized, nil)
	}
	stream.serve(1, nil)
	eventually(t, "the recovery", func() bool { return c.Status().Fresh && !c.Status().TokenRejected })
}

func TestCloseEndsWaitsAndGoroutines(t *testing.T) {
	c, node, _ := startScripted(t, Config{CacheFile: filepath.Join(t.TempDir(), "cache")})
	expect(t, c.Details("f", ada), Details{Reason: ReasonNotReady, Age: AgeUnknown})
	c.OnFreshness(func(bool) {})
	node.next("stream").serve(1, nil)
	await(t, c, 1)
	waited := make(chan error)
	go func() { waited <- c.WaitFor(context.Background(), 2) }()
	expect(t, c.Close(), nil)
	expect(t, errors.Is(<-waited, ErrClosed), true)
	expect(t, []bool{c.IsEnabled("f", ada), c.Status().Connected}, []bool{true, false})
	stacks := make([]byte, 1<<20)
	eventually(t, "the goroutines to end", func() bool {
		return !strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "pennon/internal/")
	})
}

func TestInvalidConfigs(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty")
	expect(t, os.WriteFile(empty, nil, 0o600), nil)
	for want, change := range map[string]func(*Config){
		"PENNON_URL":              func(c *Config) { c.URLs = nil },
		"PENNON_ENV":              func(c *Config) { c.Environment = "" },
		"not of the form":         func(c *Config) { c.URLs = []string{"http://127.0.0.1:99999"} },
		"must not contain":        func(c *Config) { c.URLs = []string{"http://ada:secret@127.0.0.1"} },
		"does not start with":     func(c *Config) { c.FallbackURLs = []string{"127.0.0.1"} },
		"too many endpoints: 65":  func(c *Config) { c.FallbackURLs = make([]string, 64) },
		"invalid proxy URL":       func(c *Config) { c.Proxy = "https://ada:secret@127.0.0.1" },
		"invalid application":     func(c *Config) { c.Application = "a b" },
		"invalid character":       func(c *Config) { c.Token = "secret\r\nsecret" },
		"is empty":                func(c *Config) { c.TokenFile = empty },
		"cannot read the token":   func(c *Config) { c.TokenFile = empty + "-not" },
		"no PEM certificate":      func(c *Config) { c.CAFile = empty },
		"ExposureCapacity must":   func(c *Config) { c.ExposureCapacity = -1 },
		"StalePolicy must be one": func(c *Config) { c.StalePolicy = "never" },
		`for environment "other"`: func(c *Config) { c.Bootstrap = []byte(`{"environment": "other"}`) },
	} {
		config := Config{URLs: []string{"http://127.0.0.1"}, Environment: "production"}
		change(&config)
		config.setDefaults()
		if _, err := config.settings(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestConfigFromEnv(t *testing.T) {
	for name, value := range map[string]string{
		"URL": "http://a,http://b\n", "FALLBACK_URL": "http://c,http://d", "ENV": "production", "TOKEN": "", "TOKEN_FILE": "token", "CA_FILE": "ca", "PROXY": "http://p",
	} {
		t.Setenv("PENNON_"+name, value)
	}
	expect(t, ConfigFromEnv(), Config{URLs: []string{"http://a", "http://b"}, FallbackURLs: []string{"http://c", "http://d"}, Environment: "production", TokenFile: "token", CAFile: "ca", Proxy: "http://p"})
}

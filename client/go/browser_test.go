package pennon

import (
	"encoding/json"
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"testing"

	"pennon/internal/clock"
	"pennon/internal/kit"
	"pennon/internal/session"
	"pennon/internal/wire"
)

// show gives an offline client this visibility.
func show(c *Client, isFresh bool, visibility string) {
	held := session.Fixed(c.snapshot(), isFresh, clock.Now())
	held.Visibility = must(wire.DecodeEvent(wire.VisibilityEvent, []byte(visibility))).Visibility
	c.shared.Held.Store(held)
}

const allVisible = `{"server_only": [], "applications": {}}`

func keysOf(text string) string {
	var result struct{ Flags []struct{ Key string } }
	if text == "null" || json.Unmarshal([]byte(text), &result) != nil {
		return text
	}
	var keys []string
	for _, flag := range result.Flags {
		keys = append(keys, flag.Key)
	}
	return strings.Join(keys, " ")
}

func TestBrowserFlagsAreOFREPResults(t *testing.T) {
	c, _ := offline(t,
		flagState("tracked", 1, object{"track": true}),
		flagState("rule", 1, when(clause("plan", "in", "pro"))),
		flagState("off", 1, object{"enabled": false}),
		flagState("archived", 1, object{"archived": true}),
		flagState("blocked", 1, object{"novelty": true}),
		flagState("needs", 1, object{"prerequisites": []any{object{"flag": "off", "variants": []string{"on"}}}}),
		serving("null", `null`),
	)
	show(c, true, allVisible)
	expect(t, c.BrowserFlags(Subject{Key: "ada", Attributes: object{"plan": "pro"}}, ""), `{"version":1,"subject_key":"ada","flags":[`+
		`{"key":"needs","reason":"DEFAULT","variant":"off","metadata":{"config_version":1},"value":false},`+
		`{"key":"null","reason":"STATIC","variant":"on","metadata":{"config_version":1}},`+
		`{"key":"off","reason":"DISABLED","variant":"off","metadata":{"config_version":1},"value":false},`+
		`{"key":"rule","reason":"TARGETING_MATCH","variant":"on","metadata":{"config_version":1},"value":true},`+
		`{"key":"tracked","reason":"STATIC","variant":"on","metadata":{"config_version":1},"value":true}]}`)
	expect(t, c.Status().EventsRecorded, 0)
}

func TestBrowserFlagsLeaveOutWhatTheBrowserMayNotSee(t *testing.T) {
	c, log := offline(t, flagState("a", 1, nil), flagState("b", 1, nil), flagState("secret", 1, nil))
	expect(t, c.BrowserFlags(ada, ""), "null")
	show(c, true, `{"server_only": ["secret"], "applications": {"shop": ["secret", "b"], "empty": []}}`)
	for application, want := range map[string]string{"": "a b", "shop": "b", "empty": "", "typo": ""} {
		expect(t, keysOf(c.BrowserFlags(ada, application)), want)
	}
	expect(t, c.BrowserFlags(ada, "typo"), `{"version":1,"subject_key":"ada","flags":[]}`)
	expect(t, []int{log.count("no browser token"), log.count("typo")}, []int{1, 1})
}

func TestStaleBrowserFlags(t *testing.T) {
	c, _ := offline(t, flagState("careful", 1, object{"on_stale": "default"}), flagState("plain", 1, nil))
	show(c, false, allVisible)
	expect(t, c.BrowserFlags(ada, ""), `{"version":1,"subject_key":"ada","flags":[`+
		`{"key":"careful","reason":"STALE","variant":"on","metadata":{"config_version":1,"on_stale":"default"}},`+
		`{"key":"plain","reason":"STALE","variant":"on","metadata":{"config_version":1},"value":true}]}`)
	expect(t, strings.Contains(newClient(c.shared, ReturnDefault, ExposuresOff).BrowserFlags(ada, ""), `"value"`), false)
}

func TestBrowserFlagsAreSafeInAScript(t *testing.T) {
	c, _ := offline(t)
	publish(t, c, 1, json.RawMessage(strings.Replace(string(serving("f", `"TEXT"`)), "TEXT", "</script>&\u2028\u2029", 1)))
	show(c, true, allVisible)
	var page strings.Builder
	layout := template.Must(template.New("").Parse(`<script id="flags" type="application/json">{{.}}</script>`))
	expect(t, layout.Execute(&page, template.JS(c.BrowserFlags(Subject{Key: "<!--"}, ""))), nil)
	expect(t, page.String(), `<script id="flags" type="application/json">{"version":1,"subject_key":"\u003c!--","flags":[`+
		`{"key":"f","reason":"STATIC","variant":"on","metadata":{"config_version":1},"value":"\u003c/script\u003e\u0026\u2028\u2029"}]}</script>`)
}

func (e exchange) hide(flags ...string) {
	e.write(fmt.Sprintf("event: visibility\ndata: %s\n\n", encode(object{"server_only": append([]string{}, flags...), "applications": object{}})))
}

func TestBrowserFlagsHaveNoHostAndAreNotCounted(t *testing.T) {
	c, node, _ := startScripted(t, Config{Host: "web-1"})
	expect(t, c.BrowserFlags(ada, ""), "null")
	stream := node.next("stream")
	stream.w.Header().Set("Pennon-Usage", "2")
	stream.hide()
	stream.serve(1, when(clause("$host", "in", "web-1")))
	await(t, c, 1)
	for _, attributes := range []object{nil, {"$host": "web-1"}} {
		expect(t, strings.Contains(c.BrowserFlags(Subject{Attributes: attributes}, ""), `"value":false`), true)
	}
	expect(t, c.IsEnabled("f", ada), true)
	go c.Close()
	report := node.next("usage")
	report.reply(http.StatusOK, nil)
	expect(t, kit.Decode[usageReport](t, report.body), usageReport{[]string{}, []usageEntry{{"f", "variant", "on", 1, new(bool)}}, 0, true})
}

func TestVisibilityIsPublishedWithTheNextMessageOfItsConnection(t *testing.T) {
	c, node, _ := startScripted(t, Config{})
	stream := node.next("stream")
	expect(t, strings.Contains(stream.Header.Get("Pennon-Encodings"), "visibility"), true)
	stream.hide("f")
	stream.serve(2, nil)
	await(t, c, 2)
	pinned := c.Pin()

	stream.hide()
	stream.send("heartbeat", object{"version": 1}) // A node that lags describes other flags.
	eventually(t, "five messages", func() bool { return c.shared.Status.Load().Responses == 5 })
	expect(t, keysOf(c.BrowserFlags(ada, "")), "")
	stream.send("heartbeat", object{"version": 2})
	eventually(t, "the visible flag", func() bool { return keysOf(c.BrowserFlags(ada, "")) == "f" })
	expect(t, keysOf(pinned.BrowserFlags(ada, "")), "")
	stream.change(3, nil)
	await(t, c, 3)
	expect(t, keysOf(c.BrowserFlags(ada, "")), "f")
	stream.hide("f")
	stream.change(4, nil)
	await(t, c, 4)
	expect(t, keysOf(c.BrowserFlags(ada, "")), "")

	close(stream.done)
	oldNode := node.next("stream")
	oldNode.send("hello", object{
		"cluster_id": "c", "environment": "production", "intent": "changes", "version": 5,
		"staleness_bound_ms": 600_000, "heartbeat_ms": 100_000,
	})
	oldNode.change(5, nil)
	await(t, c, 5)
	expect(t, c.BrowserFlags(ada, ""), "null")
}

func TestAnInvalidVisibilityEndsTheStream(t *testing.T) {
	c, node, _ := startScripted(t, Config{})
	node.next("stream").write("event: visibility\ndata: {\"applications\": {}}\n\n")
	eventually(t, "the failure", func() bool { return c.Status().Failures > 0 })
	expect(t, strings.Contains(c.Status().LastError.Error(), `invalid visibility: missing field "server_only"`), true)
}

func TestEachPollHasItsOwnVisibility(t *testing.T) {
	snapshot := object{"environment": "production", "version": 1, "states": []any{flagState("f", 1, nil)}, "digest": digest(1)}
	snapshot["visibility"] = json.RawMessage(allVisible)
	c, node, _ := startScripted(t, Config{Polling: PollingOnly, Bootstrap: encode(snapshot)})
	expect(t, c.BrowserFlags(ada, ""), "null")
	unchanged := object{"environment": "production", "version": 1, "intent": "none", "visibility": object{"server_only": []string{"f"}, "applications": object{}}}
	for _, step := range []struct {
		status int
		body   object
		want   string
	}{{http.StatusOK, snapshot, "f"}, {http.StatusOK, unchanged, ""}, {http.StatusNotModified, nil, "null"}} {
		poll := node.next("snapshot")
		expect(t, strings.Contains(poll.Header.Get("Pennon-Encodings"), "visibility"), true)
		for name, value := range map[string]string{"Cluster": "c", "Version": "1", "Staleness-Ms": "0", "Staleness-Bound-Ms": "1000"} {
			poll.w.Header().Set("Pennon-"+name, value)
		}
		poll.reply(step.status, step.body)
		eventually(t, "the flags "+step.want, func() bool { return keysOf(c.BrowserFlags(ada, "")) == step.want })
	}
}

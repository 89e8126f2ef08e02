package pennon

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"pennon/internal/clock"
	"pennon/internal/eval"
	"pennon/internal/events"
	"pennon/internal/kit"
	"pennon/internal/live"
	"pennon/internal/rawjson"
	"pennon/internal/session"
)

type object = map[string]any

type logs struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logs) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *logs) count(part string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), part)
}

func (l *logs) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// offline makes a fresh client on these states, without a connection.
func offline(t testing.TB, states ...json.RawMessage) (*Client, *logs) {
	t.Helper()
	log := &logs{}
	c := newClient(live.NewShared(events.CapacityDefault, log.logger()), ServeLastGood, ExposuresAutomatic)
	t.Cleanup(c.end)
	publish(t, c, 1, states...)
	return c, log
}

func publish(t testing.TB, c *Client, version uint64, states ...json.RawMessage) {
	t.Helper()
	var sources []rawjson.Value
	for _, state := range states {
		sources = append(sources, rawjson.Value(state))
	}
	snapshot, err := eval.Load(version, sources)
	if err != nil {
		t.Fatal(err)
	}
	c.shared.Held.Store(session.Fixed(snapshot, true, clock.Now()))
	c.shared.Changed.Notify()
}

func encode(value any) json.RawMessage {
	data, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return data
}

// flagState is an enabled boolean flag that serves "on", with some fields replaced. Its hash is the version.
func flagState(key string, version uint64, fields object) json.RawMessage {
	state := object{
		"kind": "flag", "key": key, "hash": digest(version), "changed_at": version, "config_at": 1, "policy_at": 1,
		"type": "boolean", "variants": object{"on": true, "off": false}, "off_variant": "off", "salt": key,
		"on_stale": "serve", "track": false, "archived": false, "enabled": true,
		"prerequisites": []any{}, "targets": []any{}, "rules": []any{}, "default": object{"variant": "on"},
	}
	for name, value := range fields {
		state[name] = value
	}
	return encode(state)
}

func digest(sum uint64) string { return fmt.Sprintf("%032x", sum) }

// when serves "on" if all clauses hold.
func when(clauses ...object) object {
	return object{"rules": []any{object{"id": "r", "when": clauses, "serve": object{"variant": "on"}}}, "default": object{"variant": "off"}}
}

func clause(attribute, op string, values ...any) object {
	return object{"attribute": attribute, "op": op, "values": values}
}

func expect[T any](t testing.TB, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

type catalogueTheme struct {
	States    []json.RawMessage
	Decisions []decision
}

func loadTheme(t testing.TB, name string) catalogueTheme {
	theme := kit.Load[catalogueTheme](t, "catalogue/"+name)
	theme.Decisions = kit.Decode[catalogueTheme](t, kit.Read(t, kit.Path("evaluator/testdata/decisions/"+name))).Decisions
	return theme
}

func (c *Client) snapshot() *eval.Snapshot { return c.held.Load().Snapshot }

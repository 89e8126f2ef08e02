// Package pennontest provides a client for tests of applications. It evaluates real snapshots and connects to nothing.
package pennontest

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"

	"pennon"
	"pennon/internal/clock"
	"pennon/internal/eval"
	"pennon/internal/events"
	"pennon/internal/live"
	"pennon/internal/rawjson"
	"pennon/internal/session"
	"pennon/internal/wire"
)

// Flag is a flag with more than one value, or with options.
type Flag struct {
	// Value is anything that encoding/json can encode. Nil serves the caller's default.
	Value any
	// Subjects gives other values by subject key.
	Subjects map[string]any
	// Track makes evaluations record exposures.
	Track bool
}

// Exposure is a recorded exposure. The variant is "value", or "value-N" for the Nth of the sorted Subjects from 0.
// A value that the flag has in a snapshot file keeps its variant from there.
type Exposure struct {
	Flag       string
	SubjectKey string
	Variant    string
}

// Read is a read of one flag, with a shallow copy of the attributes that the application passed, or nil without any.
type Read struct {
	Flag       string
	SubjectKey string
	Attributes map[string]any
}

// Outcome is a call of Track or a similar method.
type Outcome struct {
	Metric     string
	SubjectKey string
	Value      float64
	HasValue   bool
	// ID is the id as the application gave it, or "". An outcome is listed even if its id is a repeat.
	ID string
}

// Client embeds the *pennon.Client to pass to the application. Callbacks run before a setter returns.
type Client struct {
	*pennon.Client

	t       testing.TB
	shared  *live.Shared
	deliver func()
	file    *eval.Snapshot // empty without a snapshot file

	mu        sync.Mutex
	states    map[string]rawjson.Value // by flag key, in place of the file's; "" for a removed flag
	version   uint64
	isStale   bool
	exposures []Exposure
	outcomes  []Outcome

	outcomeAttributes []map[string]string
}

// New makes a client that is closed when the test ends. Each flag is a value or a [Flag].
func New(t testing.TB, flags map[string]any) *Client {
	t.Helper()
	return NewWithPolicy(t, flags, pennon.ServeLastGood)
}

// NewWithPolicy is like New, with another stale policy.
func NewWithPolicy(t testing.TB, flags map[string]any, policy pennon.StalePolicy) *Client {
	t.Helper()
	empty, _ := eval.Load(0, nil) // Only a state can be invalid.
	return newClient(t, empty, flags, policy)
}

func newClient(t testing.TB, file *eval.Snapshot, flags map[string]any, policy pennon.StalePolicy) *Client {
	t.Helper()
	if policy != pennon.ServeLastGood && policy != pennon.ReturnDefault {
		t.Fatalf("pennontest: unknown stale policy %q", policy)
	}
	shared := live.NewShared(events.CapacityDefault, slog.Default())
	shared.Reads = &live.ReadLog{}
	client, deliver := live.NewTestClient(shared, string(policy))
	c := &Client{Client: client.(*pennon.Client), t: t, shared: shared, deliver: deliver, file: file, states: map[string]rawjson.Value{}}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("pennontest: %v", err)
		}
	})
	c.update(func() (err error) {
		c.version = max(file.Version, 1)
		for key, flag := range flags {
			if c.states[key], err = state(key, flag, c.version, file.Flag(key)); err != nil {
				return err
			}
		}
		return nil
	})
	return c
}

// Set adds or replaces a flag, also one of the snapshot file, with a value or a [Flag]. An invalid one fails the test.
func (c *Client) Set(key string, flag any) {
	c.t.Helper()
	c.update(func() error {
		source, err := state(key, flag, c.version+1, c.file.Flag(key))
		if err == nil {
			c.states[key] = source
			c.version++
		}
		return err
	})
}

// Remove deletes a flag, also one of the snapshot file.
func (c *Client) Remove(key string) {
	c.update(func() error {
		c.states[key] = ""
		c.version++
		return nil
	})
}

// SetStale simulates an outage, or its end.
func (c *Client) SetStale(stale bool) {
	c.update(func() error {
		c.isStale = stale
		return nil
	})
}

// Reads returns the latest 10,000 reads, oldest first, including those of unknown flags. AllFlags and BrowserFlags add none.
func (c *Client) Reads() (reads []Read) {
	for _, read := range c.shared.Reads.All() {
		reads = append(reads, Read(read))
	}
	return reads
}

// Exposures returns all exposures so far. As in production, a repeated one is recorded once.
func (c *Client) Exposures() []Exposure {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.collect()
	return slices.Clone(c.exposures)
}

// Outcomes returns all outcomes so far.
func (c *Client) Outcomes() []Outcome {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.collect()
	return slices.Clone(c.outcomes)
}

// OutcomeAttributes returns the attributes of each of the Outcomes, as text.
func (c *Client) OutcomeAttributes() []map[string]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.collect()
	return slices.Clone(c.outcomeAttributes)
}

func (c *Client) collect() {
	for event := c.shared.Recorder.Pop(); event != nil; event = c.shared.Recorder.Pop() {
		if event.Exposure == nil {
			c.outcomeAttributes = append(c.outcomeAttributes, event.Withheld)
		}
		switch {
		case event.Exposure != nil:
			c.exposures = append(c.exposures, Exposure{event.Flag, event.SubjectKey, event.Variant})
		case event.Value != nil:
			c.outcomes = append(c.outcomes, Outcome{event.Metric, event.SubjectKey, *event.Value, true, event.GivenID})
		default:
			c.outcomes = append(c.outcomes, Outcome{Metric: event.Metric, SubjectKey: event.SubjectKey, ID: event.GivenID})
		}
	}
}

func (c *Client) update(change func() error) {
	c.t.Helper()
	if err := c.publish(change); err != nil {
		c.t.Fatalf("pennontest: %v", err)
	}
	c.shared.Changed.Notify()
	c.deliver()
}

func (c *Client) publish(change func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := change(); err != nil {
		return err
	}
	var states []rawjson.Value
	var removals []eval.Key
	for key, source := range c.states {
		if source == "" {
			removals = append(removals, eval.Key{Kind: eval.KindFlag, Name: key})
		} else {
			states = append(states, source)
		}
	}
	snapshot, err := c.file.WithChanges(states, removals)
	if err == nil {
		held := session.Fixed(snapshot.WithVersion(c.version), !c.isStale, clock.Now())
		held.Visibility = &wire.Visibility{HasAnyApplication: true}
		c.shared.Held.Store(held)
	}
	return err
}

// state writes a flag as a node would send it. replaced is the flag of the snapshot file, or nil.
func state(key string, definition any, version uint64, replaced *eval.Node) (rawjson.Value, error) {
	if err := eval.CheckKey("flag", key); err != nil {
		return "", err
	}
	if pointer, ok := definition.(*Flag); ok && pointer != nil {
		definition = *pointer
	}
	flag, ok := definition.(Flag)
	if !ok {
		flag.Value = definition
	}
	var subjects []string
	for subject := range flag.Subjects {
		subjects = append(subjects, subject)
	}
	slices.Sort(subjects)
	defaultVariant := variantName(replaced, flag.Value, "value")
	variants, targets := map[string]any{defaultVariant: flag.Value}, []any{}
	for i, subject := range subjects {
		variant := variantName(replaced, flag.Subjects[subject], fmt.Sprintf("value-%d", i))
		variants[variant] = flag.Subjects[subject]
		targets = append(targets, map[string]any{"variant": variant, "subjects": []string{subject}})
	}
	hash := sha256.Sum256(fmt.Append(nil, key, " ", version))
	source, err := json.Marshal(map[string]any{
		"kind": eval.KindFlag, "key": key, "hash": fmt.Sprintf("%x", hash[:16]),
		"changed_at": version, "config_at": version, "policy_at": version,
		"type": "json", "variants": variants, "off_variant": defaultVariant, "salt": "", "on_stale": "serve",
		"track": flag.Track, "archived": false, "enabled": true,
		"prerequisites": []any{}, "targets": targets, "rules": []any{}, "default": map[string]any{"variant": defaultVariant},
	})
	if err != nil {
		return "", fmt.Errorf("flag %s: %w", key, err)
	}
	return rawjson.Value(source), nil
}

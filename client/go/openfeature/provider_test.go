package pennonprovider_test

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/open-feature/go-sdk/openfeature"
	"github.com/open-feature/go-sdk/openfeature/multi"

	"pennon"
	"pennon/internal/kit"
	pennonprovider "pennon/openfeature"
	"pennon/pennontest"
)

var (
	ctx = context.Background()
	ada = openfeature.NewEvaluationContext("ada", nil)
)

func expect[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func register(t *testing.T, client *pennon.Client) (*openfeature.Client, error) {
	provider := pennonprovider.New(client)
	t.Cleanup(provider.Shutdown)
	domain := t.Name() + time.Now().String()
	err := openfeature.SetNamedProviderAndWait(domain, provider)
	return openfeature.NewClient(domain), err
}

func connect(t *testing.T, flags *pennontest.Client) *openfeature.Client {
	client, err := register(t, flags.Client)
	expect(t, err, nil)
	return client
}

func awaitState(t *testing.T, client *openfeature.Client, state openfeature.State) {
	t.Helper()
	eventually(t, string(state), func() bool { return client.State() == state })
}

func TestValuesOfEachType(t *testing.T) {
	client := connect(t, pennontest.New(t, map[string]any{
		"b": true, "s": "blue", "i": int64(1234567890123456789), "f": 1.5,
		"o": map[string]any{"rows": 2, "ids": []any{uint64(1<<64 - 1), int64(-1 << 62)}},
	}))
	expect(t, client.Boolean(ctx, "b", false, ada), true)
	expect(t, client.String(ctx, "s", "", ada), "blue")
	expect(t, client.Int(ctx, "i", 0, ada), 1234567890123456789)
	expect(t, client.Float(ctx, "f", 0, ada), 1.5)
	expect[any](t, client.Object(ctx, "o", nil, ada), map[string]any{"rows": 2.0, "ids": []any{uint64(1<<64 - 1), int64(-1 << 62)}})
}

func TestReasonsAndErrors(t *testing.T) {
	client := connect(t, pennontest.New(t, map[string]any{
		"targeted": pennontest.Flag{Value: 1, Subjects: map[string]any{"ada": 2, "42": 3}},
		"static":   1, "fraction": 1.5, "text": "1", "null": nil,
	}))
	withKey := func(key any) openfeature.EvaluationContext {
		return openfeature.NewTargetlessEvaluationContext(map[string]any{"targetingKey": key})
	}
	for _, want := range []struct {
		flag    string
		subject openfeature.EvaluationContext
		value   int64
		reason  openfeature.Reason
		code    openfeature.ErrorCode
	}{
		{"targeted", ada, 2, openfeature.TargetingMatchReason, ""},
		{"targeted", withKey(42), 3, openfeature.TargetingMatchReason, ""},
		{"targeted", openfeature.EvaluationContext{}, 1, openfeature.DefaultReason, ""},
		{"static", ada, 1, openfeature.StaticReason, ""},
		{"null", ada, -1, openfeature.StaticReason, ""},
		{"targeted", withKey(true), -1, openfeature.ErrorReason, openfeature.InvalidContextCode},
		{"fraction", ada, -1, openfeature.ErrorReason, openfeature.TypeMismatchCode},
		{"text", ada, -1, openfeature.ErrorReason, openfeature.TypeMismatchCode},
		{"unknown", ada, -1, openfeature.ErrorReason, openfeature.FlagNotFoundCode},
	} {
		got, err := client.IntValueDetails(ctx, want.flag, -1, want.subject)
		expect(t, []any{got.Value, got.Reason, got.ErrorCode, err != nil}, []any{want.value, want.reason, want.code, want.code != ""})
	}
}

func TestTracking(t *testing.T) {
	flags := pennontest.New(t, nil)
	client := connect(t, flags)
	client.Track(ctx, "revenue", ada, openfeature.NewTrackingEventDetails(19.5))
	client.Track(ctx, "signup", ada, openfeature.TrackingEventDetails{})
	expect(t, flags.Outcomes(), []pennontest.Outcome{
		{Metric: "revenue", SubjectKey: "ada", Value: 19.5, HasValue: true}, {Metric: "signup", SubjectKey: "ada"},
	})
}

func TestEventsFollowTheClient(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"f": true})
	client := connect(t, flags)
	var mu sync.Mutex
	var changed []string
	onChange := func(event openfeature.EventDetails) {
		mu.Lock()
		defer mu.Unlock()
		changed = append(changed, event.FlagChanges...)
	}
	client.AddHandler(openfeature.ProviderConfigChange, &onChange)

	flags.SetStale(true)
	awaitState(t, client, openfeature.StaleState)
	found, _ := client.BooleanValueDetails(ctx, "f", false, ada)
	expect(t, []any{found.Value, found.Reason}, []any{true, pennonprovider.StaleReason})

	flags.Set("f", false)
	eventually(t, "the change", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return reflect.DeepEqual(changed, []string{"f"})
	})
	awaitState(t, client, openfeature.StaleState)
	flags.SetStale(false)
	awaitState(t, client, openfeature.ReadyState)
}

func staleFlags(t *testing.T) *pennontest.Client {
	flags := pennontest.New(t, nil)
	flags.SetStale(true)
	return flags
}

func TestAClientThatStartsStaleIsReportedAsStale(t *testing.T) {
	awaitState(t, connect(t, staleFlags(t)), openfeature.StaleState)
}

func TestTheStateIsRepeatedAfterInitialization(t *testing.T) {
	provider := pennonprovider.New(staleFlags(t).Client)
	expect(t, provider.Init(ada), nil)
	defer provider.Shutdown()
	for range 2 {
		expect(t, (<-provider.EventChannel()).EventType, openfeature.ProviderStale)
	}
}

func TestAMultiProviderIsStale(t *testing.T) {
	flags := staleFlags(t)
	provider, err := multi.NewProvider(multi.StrategyFirstMatch, multi.WithProvider("flags", pennonprovider.New(flags.Client)))
	expect(t, err, nil)
	expect(t, openfeature.SetNamedProviderAndWait(t.Name(), provider), nil)
	client := openfeature.NewClient(t.Name())
	awaitState(t, client, openfeature.StaleState)
	flags.SetStale(false)
	awaitState(t, client, openfeature.ReadyState)
}

func TestShutdownSendsExposuresAndOutcomes(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var upload map[string][]struct{ ID string }
		if json.NewDecoder(r.Body).Decode(&upload) != nil {
			http.NotFound(w, r)
			return
		}
		var results []map[string]string
		for _, event := range append(upload["events"], upload["exposures"]...) {
			results = append(results, map[string]string{"id": event.ID, "outcome": "accepted"})
		}
		json.NewEncoder(w).Encode(map[string]any{"results": results})
	}))
	defer node.Close()
	snapshot := kit.Load[struct{ Snapshot json.RawMessage }](t, "usage.json").Snapshot
	flags, err := pennon.Start(pennon.Config{
		URLs: []string{node.URL}, Environment: "production", Bootstrap: snapshot, Logger: slog.New(slog.DiscardHandler),
	})
	expect(t, err, nil)
	defer flags.Close()
	client, err := register(t, flags)
	expect(t, err, nil)
	for flag := range flags.AllFlags(pennon.Subject{}) {
		flags.RecordExposure(flag, pennon.Subject{Key: "ada"})
	}
	client.Track(ctx, "signup", ada, openfeature.TrackingEventDetails{})
	openfeature.Shutdown()
	status := flags.Status()
	expect(t, status.EventsRecorded > 1, true)
	expect(t, status.EventsSent, status.EventsRecorded)
}

func TestAClosedClientWarnsOnce(t *testing.T) {
	node := httptest.NewServer(http.NotFoundHandler())
	defer node.Close()
	var log strings.Builder
	empty := `{"environment": "production", "version": 1, "states": [], "digest": "` + strings.Repeat("0", 32) + `"}`
	flags, err := pennon.Start(pennon.Config{
		URLs: []string{node.URL}, Environment: "production", Bootstrap: []byte(empty), Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	expect(t, err, nil)
	expect(t, flags.Close(), nil)
	provider := pennonprovider.New(flags)
	for range 3 {
		provider.BooleanEvaluation(ctx, "f", false, nil)
	}
	expect(t, strings.Count(log.String(), "was closed"), 1)
}

func TestARejectedTokenIsAnError(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	defer node.Close()
	empty := `{"environment": "production", "version": 1, "states": [], "digest": "` + strings.Repeat("0", 32) + `"}`
	for _, bootstrap := range []string{"", empty} {
		flags, err := pennon.Start(pennon.Config{
			URLs: []string{node.URL}, Environment: "production", Bootstrap: []byte(bootstrap),
			Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
		})
		expect(t, err, nil)
		client, err := register(t, flags)
		expect(t, err != nil && strings.Contains(err.Error(), "401"), bootstrap == "")
		awaitState(t, client, openfeature.ErrorState)
		expect(t, flags.Close(), nil)
	}
}

// SDKs before 1.17.2 ignore the events of a provider whose initialization failed.
func TestAFailedInitializationIsFollowedByReady(t *testing.T) {
	var isAccepted atomic.Bool
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !isAccepted.Load() {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Pennon-Cluster", "c")
		w.Header().Set("Pennon-Staleness-Bound-Ms", "60000")
		w.Header().Set("Pennon-Staleness-Ms", "0")
		io.WriteString(w, `{"type": "snapshot", "environment": "production", "version": 1, "states": [], "digest": "`+strings.Repeat("0", 32)+`"}`)
	}))
	defer node.Close()
	flags, err := pennon.Start(pennon.Config{URLs: []string{node.URL}, Environment: "production", Polling: pennon.PollingOnly})
	expect(t, err, nil)
	defer flags.Close()
	client, err := register(t, flags)
	expect(t, err != nil, true)
	isAccepted.Store(true)
	eventually(t, "a fresh snapshot", func() bool { return flags.Status().Fresh })
	awaitState(t, client, openfeature.ReadyState)
}

func TestAMismatchIsNoExposure(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"layout": pennontest.Flag{Value: "grid", Track: true}})
	details, _ := connect(t, flags).BooleanValueDetails(ctx, "layout", true, ada)
	expect(t, []any{details.Value, details.ErrorCode, len(flags.Exposures())}, []any{true, openfeature.TypeMismatchCode, 0})
}

func TestMetadataOfTheConformanceKit(t *testing.T) {
	file := kit.Load[struct {
		Snapshot json.RawMessage
		Provider []struct {
			Flag, Getter string
			Metadata     map[string]any
		}
	}](t, "usage.json")
	node := httptest.NewServer(http.NotFoundHandler())
	defer node.Close()
	client, err := pennon.Start(pennon.Config{
		URLs: []string{node.URL}, Environment: "production", Bootstrap: file.Snapshot, Logger: slog.New(slog.DiscardHandler),
	})
	expect(t, err, nil)
	defer client.Close()
	provider, subject := pennonprovider.New(client), openfeature.FlattenedContext{openfeature.TargetingKey: "ada"}
	for _, one := range file.Provider {
		var metadata openfeature.FlagMetadata
		if one.Getter == "string" {
			metadata = provider.StringEvaluation(ctx, one.Flag, "", subject).FlagMetadata
		} else {
			metadata = provider.BooleanEvaluation(ctx, one.Flag, false, subject).FlagMetadata
		}
		for name, want := range one.Metadata {
			expect(t, metadata[name], want)
		}
	}
}

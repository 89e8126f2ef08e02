package pennonprovider_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/open-feature/go-sdk/openfeature"

	"pennon"
	pennonprovider "pennon/openfeature"
)

// startOnStalledNode returns a client whose node holds back its snapshot and uploads until release is called.
func startOnStalledNode(t *testing.T) (flags *pennon.Client, release func()) {
	stalled, release := context.WithCancel(ctx)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		<-stalled.Done()
		if r.Method == http.MethodPost {
			http.NotFound(w, r)
			return
		}
		serveSnapshot(w, `{"environment": "production", "version": 1, "states": [], "digest": "`+strings.Repeat("0", 32)+`"}`)
	}))
	t.Cleanup(node.Close)
	flags = startPolling(t, node.URL)
	t.Cleanup(release)
	return flags, release
}

func serveSnapshot(w http.ResponseWriter, snapshot string) {
	w.Header().Set("Pennon-Cluster", "c")
	w.Header().Set("Pennon-Usage", "2")
	w.Header().Set("Pennon-Staleness-Bound-Ms", "600000")
	w.Header().Set("Pennon-Staleness-Ms", "0")
	io.WriteString(w, snapshot)
}

func startPolling(t *testing.T, url string) *pennon.Client {
	flags, err := pennon.Start(pennon.Config{
		URLs: []string{url}, Environment: "production", Polling: pennon.PollingOnly, Logger: slog.New(slog.DiscardHandler),
	})
	expect(t, err, nil)
	t.Cleanup(func() { flags.Close() })
	return flags
}

// In these tests, a provider that ignored a cancellation would fail later, with DeadlineExceeded or with no error.
func cancelled() context.Context {
	ended, cancel := context.WithCancel(ctx)
	cancel()
	return ended
}

func TestInitEndsWithItsContextAndTheProviderStillBecomesReady(t *testing.T) {
	flags, release := startOnStalledNode(t)
	provider := pennonprovider.New(flags)
	defer provider.Shutdown()
	err := provider.InitWithContext(cancelled(), ada)
	expect(t, []bool{errors.Is(err, context.Canceled), errors.Is(err, pennon.ErrUnavailable)}, []bool{true, true})
	release()
	expect(t, (<-provider.EventChannel()).EventType, openfeature.ProviderReady)
}

func TestInitWithASnapshotNeedsNoTime(t *testing.T) {
	provider := pennonprovider.New(staleFlags(t).Client)
	defer provider.Shutdown()
	expect(t, provider.InitWithContext(cancelled(), ada), nil)
}

func TestShutdownEndsWithItsContextAndKeepsTheEvents(t *testing.T) {
	flags, _ := startOnStalledNode(t)
	flags.Track("signup", "ada")
	err := pennonprovider.New(flags).ShutdownWithContext(cancelled())
	expect(t, errors.Is(err, context.Canceled), true)
	expect(t, flags.Status().EventsDropped, 0)
}

// watchedContext tells when Init asks for its deadline, which is when it starts to wait.
type watchedContext struct {
	context.Context
	asked func()
}

func (c watchedContext) Deadline() (time.Time, bool) {
	c.asked()
	return c.Context.Deadline()
}

func TestShutdownEndsAnInitThatIsWaiting(t *testing.T) {
	flags, _ := startOnStalledNode(t)
	provider := pennonprovider.New(flags)
	starting, asked := context.WithCancel(ctx)
	initialized := make(chan error)
	go func() { initialized <- provider.InitWithContext(watchedContext{ctx, asked}, ada) }()
	<-starting.Done()
	expect(t, provider.ShutdownWithContext(ctx), nil)
	expect(t, errors.Is(<-initialized, context.Canceled), true)
}

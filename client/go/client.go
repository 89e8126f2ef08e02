// Package pennon evaluates Pennon feature flags locally, on a snapshot that it streams in the background.
//
// Create one [Client] per process with [Connect], and share it. Evaluations do no IO and never fail. They take no lock,
// except to count a sampled read during a live review.
package pennon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"pennon/internal/clock"
	"pennon/internal/host"
	"pennon/internal/live"
	"pennon/internal/session"
)

const (
	connectTimeoutDefault = 10 * time.Second
	// settleTimeMax is how long a client that starts from a cache waits for a node.
	settleTimeMax = time.Second
)

var (
	// ErrConfig is wrapped by errors about an invalid Config.
	ErrConfig = errors.New("invalid Pennon configuration")
	// ErrUnavailable is wrapped by the error of a Connect that got no snapshot.
	ErrUnavailable = errors.New("cannot get flags from Pennon")
	// ErrClosed is wrapped by the errors of calls that waited on a closed client.
	ErrClosed = errors.New("the Pennon client is closed")
)

// Client keeps a snapshot up to date. It is safe for concurrent use.
type Client struct {
	Flags

	held        *atomic.Pointer[session.Held]
	environment string
	endpoints   int
	driver      *live.Driver // nil in a test client
	subscribers *subscribers // only in a test client
	lifetime    context.Context
	end         context.CancelFunc
	closeOnce   sync.Once
}

func newClient(shared *live.Shared, policy StalePolicy, exposures Exposures) *Client {
	c := &Client{held: &shared.Held, Flags: Flags{
		shared:         shared,
		defaultIfStale: policy == ReturnDefault,
		recordsDue:     exposures == ExposuresAutomatic,
		recordsAny:     exposures != ExposuresOff,
	}}
	shared.ChecksAge.Store(c.defaultIfStale)
	c.lifetime, c.end = context.WithCancel(context.Background())
	return c
}

// Start returns a client at once. Until its first snapshot arrives, evaluations return their defaults.
func Start(config Config) (*Client, error) {
	config.setDefaults()
	settings, err := config.settings()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	c := newClient(live.NewShared(config.ExposureCapacity, config.Logger), config.StalePolicy, config.Exposures)
	c.environment, c.endpoints = config.Environment, len(settings.Endpoints)
	c.driver = live.Start(settings, c.shared)
	return c, nil
}

// Connect starts a client and waits for its first snapshot. A rejected token or an unknown environment fails at once.
// With a cache file or bootstrap data it succeeds even if no node responds, and results are stale.
//
// The context limits only the wait. The client runs until Close.
func Connect(ctx context.Context, config Config) (*Client, error) {
	c, err := Start(config)
	if err != nil {
		return nil, err
	}
	isRestored := c.held.Load() != nil
	timeout := cmp.Or(config.ConnectTimeout, connectTimeoutDefault)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = c.until(ctx, func() bool { return c.held.Load() != nil || c.isRefused() })
	if status := c.Status(); !status.Ready {
		c.Close()
		if err != nil && status.LastError == nil {
			return nil, fmt.Errorf("%w: no response from %s: %w", ErrUnavailable, status.Endpoint, err)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %w: %w", ErrUnavailable, err, status.LastError)
		}
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, status.LastError)
	}
	if !isRestored {
		return c, nil
	}
	settling, cancelSettling := context.WithTimeout(ctx, settleTimeMax)
	defer cancelSettling()
	// A timeout is fine: the client starts stale.
	_ = c.until(settling, func() bool {
		status := c.Status()
		return status.Fresh || status.Failures > 0
	})
	return c, nil
}

// Environment returns the key of the environment. It is "test" in a test client.
func (c *Client) Environment() string { return c.environment }

// isRefused reports whether waiting is pointless. One of several URLs could be wrong, so each gets a try.
func (c *Client) isRefused() bool {
	status := c.shared.Status.Load()
	return status.Failures >= uint64(c.endpoints) && (status.LastError.IsDenied() || status.LastError.Status == http.StatusNotFound)
}

func (c *Client) until(ctx context.Context, condition func() bool) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(c.lifetime, func() { cancel(ErrClosed) })()
	return c.shared.Changed.Until(ctx, condition)
}

// WaitFor blocks until this version or a later one is applied, or the context ends.
func (c *Client) WaitFor(ctx context.Context, version uint64) error {
	err := c.until(ctx, func() bool {
		have, ok := c.Version()
		return ok && have >= version
	})
	if err != nil {
		have, _ := c.Version()
		return fmt.Errorf("version %d did not arrive; the client has %d: %w", version, have, err)
	}
	return nil
}

// WaitUntilFresh blocks until the snapshot is within the staleness bound, or the context ends.
func (c *Client) WaitUntilFresh(ctx context.Context) error {
	if err := c.until(ctx, func() bool { return c.Status().Fresh }); err != nil {
		return fmt.Errorf("no fresh snapshot: %w: %w", err, cmp.Or(c.Status().LastError, errors.New("no response")))
	}
	return nil
}

// Track records an outcome for experiments. An invalid one counts as dropped.
func (c *Client) Track(metric, subjectKey string) {
	c.shared.Recorder.Track(metric, host.Valid(subjectKey), "", nil, nil)
}

// TrackValue records an outcome with a value, such as revenue.
func (c *Client) TrackValue(metric, subjectKey string, value float64) {
	c.shared.Recorder.Track(metric, host.Valid(subjectKey), "", &value, nil)
}

// TrackWith is Track with attributes. Only those that a metric's filter or an experiment's unit names are sent.
func (c *Client) TrackWith(metric, subjectKey string, attributes map[string]any) {
	c.shared.Recorder.Track(metric, host.Valid(subjectKey), "", nil, attributes)
}

// TrackValueWith is TrackValue with attributes.
func (c *Client) TrackValueWith(metric, subjectKey string, value float64, attributes map[string]any) {
	c.shared.Recorder.Track(metric, host.Valid(subjectKey), "", &value, attributes)
}

// TrackOnce is TrackWith for an outcome that has an id, such as an order's. It counts once for each metric, even if
// several processes or a web page track it. An empty id is no id. The attributes may be nil.
func (c *Client) TrackOnce(metric, subjectKey, id string, attributes map[string]any) {
	c.shared.Recorder.Track(metric, host.Valid(subjectKey), id, nil, attributes)
}

// TrackValueOnce is TrackOnce with a value.
func (c *Client) TrackValueOnce(metric, subjectKey, id string, value float64, attributes map[string]any) {
	c.shared.Recorder.Track(metric, host.Valid(subjectKey), id, &value, attributes)
}

// Flush blocks until the events recorded so far are sent, or the context ends. It returns how many events were dropped
// or rejected since the last successful Flush. With OnDemand it also sends the counts; a failed report is no error.
func (c *Client) Flush(ctx context.Context) (lost uint64, err error) {
	if c.driver != nil {
		isReported := c.driver.FlushCounts()
		err = c.driver.Uploader.Flush(ctx)
		_ = c.until(ctx, isReported) // After a timeout, the report continues in the background.
	}
	c.shared.Recorder.Losses.Log(c.shared.Logger, clock.Now(), true)
	if err != nil {
		return 0, err
	}
	return c.shared.Recorder.Losses.Take(), nil
}

// Close disconnects, writes the cache and sends the remaining events and counts. It gives up after 5 seconds without
// progress, and fails if events were lost since the last Flush. Evaluations keep working on the last snapshot, which
// turns stale. The first stale one logs a warning.
func (c *Client) Close() error {
	c.closeOnce.Do(func() {
		c.shared.MarkClosed()
		if c.driver != nil {
			c.driver.Close()
		}
		c.end()
	})
	c.shared.Recorder.Losses.Log(c.shared.Logger, clock.Now(), true)
	if lost := c.shared.Recorder.Losses.Take(); lost > 0 {
		return fmt.Errorf("%d exposures or outcomes were dropped or rejected", lost)
	}
	return nil
}

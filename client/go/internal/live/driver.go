package live

import (
	"context"
	"math/bits"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"pennon/internal/broadcast"
	"pennon/internal/cache"
	"pennon/internal/clock"
	"pennon/internal/events"
	"pennon/internal/session"
	"pennon/internal/transport"
	"pennon/internal/usage"
	"pennon/internal/wire"
)

const (
	// sleepMax makes up for timers, which stop while the machine is suspended.
	sleepMax = time.Second
	// failuresMax bounds the distinct errors that are counted for logging.
	failuresMax = 256
)

// Settings are a validated configuration.
type Settings struct {
	transport.Settings
	Fallbacks    int // how many of the last endpoints are fallbacks
	StalenessMax time.Duration
	Polling      session.Polling
	CacheFile    string
	Bootstrap    *session.Stored
}

// Driver connects the session to the clock, the network and the disk. Only its run goroutine touches the session.
type Driver struct {
	Uploader *events.Uploader

	shared    *Shared
	session   *session.Session
	transport *transport.Transport
	saver     *saver
	reporter  reporter

	reports         chan report
	proposals       chan queuedProposal
	wake            broadcast.Nudge
	hasNewToken     atomic.Bool
	cancelRequest   context.CancelFunc
	cancelReceipt   context.CancelFunc
	stop            context.CancelFunc
	running         sync.WaitGroup
	stopUploads     context.CancelFunc
	uploadsStopped  chan struct{}
	responses       uint64 // at the last failure
	failuresByError map[string]uint
	unreadable      string // the last one that was logged
	wasFresh        bool
	isStaleLogged   bool
}

type report struct {
	transport.Report
	taken chan struct{}
}

// Start reads the cache and begins to connect.
func Start(settings Settings, shared *Shared) *Driver {
	shared.envWithHost.Host = usage.Cut(settings.Host)
	d := &Driver{
		shared:    shared,
		transport: transport.New(settings.Settings),
		session: session.New(session.Settings{
			Environment: settings.Environment, Endpoints: settings.Endpoints, Fallbacks: settings.Fallbacks,
			StalenessMax: settings.StalenessMax, Polling: settings.Polling, Random: rand.Float64, Preloads: true,
		}),
		saver:          &saver{logger: shared.Logger},
		reports:        make(chan report),
		proposals:      make(chan queuedProposal, queuedProposalsMax),
		wake:           make(broadcast.Nudge, 1),
		cancelRequest:  func() {},
		cancelReceipt:  func() {},
		uploadsStopped: make(chan struct{}),
	}
	d.Uploader = events.NewUploader(shared.Recorder, len(settings.Endpoints), d.transport.Upload, shared.Logger)
	if settings.Fallbacks > 0 {
		d.Uploader.FirstEndpoint = func() int { return shared.Status.Load().Endpoint }
	}
	d.reporter = reporter{shared: shared, transport: d.transport, pending: usage.NewPending(), wake: make(broadcast.Nudge, 1)}
	settings.Token.OnChange = func() {
		d.hasNewToken.Store(true)
		d.wake.Send()
		d.Uploader.Hurry()
	}

	var ctx, uploads context.Context
	ctx, d.stop = context.WithCancel(context.Background())
	uploads, d.stopUploads = context.WithCancel(context.Background())
	d.restore(ctx, settings)
	d.shared.Status.Store(d.status())
	d.spawn(func() { d.run(ctx) })
	d.spawn(func() { d.reporter.run(ctx) })
	d.spawn(func() { d.runReviews(ctx) })
	d.spawn(func() { d.housekeep(ctx) })
	go func() {
		defer close(d.uploadsStopped)
		d.Uploader.Run(uploads)
	}()
	return d
}

// Close disconnects, writes the cache, and sends the remaining usage and events. Call it once.
func (d *Driver) Close() {
	d.stop()
	d.running.Wait()
	d.spawn(func() { d.saver.close(d.session.Held()) })
	d.spawn(d.reporter.sayGoodbye)
	d.Uploader.Drain()
	d.stopUploads()
	<-d.uploadsStopped
	d.running.Wait()
	d.transport.Close()
	status := d.status()
	status.Connected, status.Polling = false, false
	d.shared.Status.Store(status)
}

// FlushCounts has an on-demand client report all counts. Shared.Changed is notified when that attempt is done.
func (d *Driver) FlushCounts() (isDone func() bool) {
	if !d.transport.OnDemand {
		return func() bool { return true }
	}
	flush := d.reporter.flushesRequested.Add(1)
	d.reporter.wake.Send()
	return func() bool { return d.reporter.flushesDone.Load() >= flush }
}

func (d *Driver) spawn(task func()) {
	d.running.Add(1)
	go func() {
		defer d.running.Done()
		task()
	}()
}

func (d *Driver) restore(ctx context.Context, settings Settings) {
	var cached *session.Stored
	if settings.CacheFile != "" {
		cached = d.saver.open(settings.CacheFile, cache.Identity{Environment: settings.Environment, Application: settings.Application})
	}
	if d.saver.file != nil {
		d.tell(ctx, session.Event{Kind: session.Caching}, clock.Now())
	}
	for _, stored := range []*session.Stored{cached, settings.Bootstrap} {
		if stored != nil {
			d.tell(ctx, session.Event{Kind: session.Restored, Restored: stored}, clock.Now())
		}
	}
	if held := d.session.Held(); held != nil && held.HasSubstitutes() {
		d.shared.Logger.Warn("the bootstrap data has simplified flags, which may return their defaults; " +
			"fetch it with the header Pennon-State-Format: 3")
	}
}

// chooseEndpoint probes the endpoints, and cancels the probes that are left.
func (d *Driver) chooseEndpoint(ctx context.Context) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type outcome struct {
		endpoint int
		result   session.ProbeResult
	}
	// An endpoint has one open probe per round, and there are at most two rounds, so no send blocks.
	outcomes := make(chan outcome, 2*len(d.transport.Endpoints))
	probes := d.session.Probes(clock.Now())
	for ctx.Err() == nil && !probes.AreDone(clock.Now()) {
		for _, endpoint := range probes.Due(clock.Now()) {
			d.spawn(func() { outcomes <- outcome{endpoint, d.transport.Probe(ctx, endpoint)} })
		}
		select {
		case o := <-outcomes:
			probes.OnResult(o.endpoint, o.result, clock.Now())
		case <-time.After(probes.WakeAt() - clock.Now()):
		case <-ctx.Done():
		}
	}
	return probes.Best()
}

func (d *Driver) run(ctx context.Context) {
	d.session.StartAt(d.chooseEndpoint(ctx))
	d.tell(ctx, session.Event{Kind: session.Start}, clock.Now())
	for ctx.Err() == nil {
		next := d.next(ctx)
		event := next.Event
		if next.Decode != nil {
			var err error
			if event.Message, err = next.Decode(); err != nil {
				event.Kind, event.Err = session.Failed, &wire.Error{Kind: wire.Protocol, Err: err}
			} else if event.Message == nil {
				event.Kind = session.Bytes
			}
		}
		now := clock.Now()
		if next.taken != nil {
			close(next.taken)
		}
		if d.hasNewToken.Swap(false) {
			d.session.TokenChanged(now)
		}
		d.tell(ctx, event, now)
	}
}

// next waits for a report, or else returns a tick.
func (d *Driver) next(ctx context.Context) report {
	// After a slow step, what has arrived meanwhile counts before any deadline does.
	select {
	case r := <-d.reports:
		return r
	default:
	}
	now := clock.Now()
	timer := time.NewTimer(min(d.session.WakeAt(now)-now, sleepMax))
	defer timer.Stop()
	select {
	case r := <-d.reports:
		return r
	case <-timer.C:
	case <-d.wake:
	case <-ctx.Done():
	}
	return report{}
}

// send returns when the run goroutine has read the time of the event.
func (d *Driver) send(ctx context.Context, r transport.Report) {
	taken := make(chan struct{})
	select {
	case d.reports <- report{r, taken}:
		<-taken
	case <-ctx.Done():
	}
}

func (d *Driver) tell(ctx context.Context, event session.Event, now time.Duration) {
	if ctx.Err() != nil {
		return
	}
	failures := d.session.Status().Failures
	for _, effect := range d.session.OnEvent(event, now) {
		d.perform(ctx, effect)
	}
	status := d.status()
	if status.Failures > failures {
		d.logFailure(status)
	}
	d.logFreshness(now)
	d.shared.Status.Store(status)
	d.shared.Changed.Notify()
}

func (d *Driver) status() *Status {
	status := d.session.Status()
	return &Status{status, d.transport.Endpoints[status.Endpoint], d.saver.warning()}
}

func (d *Driver) perform(ctx context.Context, effect session.Effect) {
	held := d.session.Held()
	switch effect.Kind {
	case session.Disconnect:
		d.cancelRequest()
		d.cancelReceipt()
	case session.Connect, session.Poll:
		d.cancelRequest()
		ctx, d.cancelRequest = context.WithCancel(ctx)
		d.spawn(func() {
			d.transport.Subscribe(ctx, effect, held != nil && len(held.Blocked) > 0, func(r transport.Report) { d.send(ctx, r) })
		})
	case session.Publish:
		d.shared.Held.Store(held)
		d.logBlocked(held)
	case session.Acknowledge:
		d.cancelReceipt()
		ctx, d.cancelReceipt = context.WithCancel(ctx)
		d.spawn(func() {
			err := d.transport.Acknowledge(ctx, effect)
			if err != nil && ctx.Err() == nil {
				d.shared.Logger.Debug("a receipt failed and will be retried", "error", err)
			}
			d.send(ctx, transport.Report{Event: session.Event{Kind: session.Receipt, Receipt: effect.Receipt, OK: err == nil}})
		})
	case session.Save:
		d.saver.begin(held, func(ok bool) {
			d.send(ctx, transport.Report{Event: session.Event{Kind: session.Saved, OK: ok}})
		})
	case session.Review:
		d.queueProposal(effect.Message.Proposal, held.Snapshot)
	case session.Probe:
		d.spawn(func() {
			limited, cancel := context.WithTimeout(ctx, session.ProbeTimeMax)
			defer cancel()
			if d.transport.Probe(limited, effect.Endpoint) == session.ProbeFresh {
				d.send(ctx, transport.Report{Event: session.Event{Kind: session.ProbedFresh, Endpoint: effect.Endpoint}})
			}
		})
	}
}

// logFailure logs the first, second, fourth and so on of the same error, until a node responds.
func (d *Driver) logFailure(status *Status) {
	if d.failuresByError == nil || status.Responses != d.responses || len(d.failuresByError) > failuresMax {
		d.failuresByError, d.responses = map[string]uint{}, status.Responses
	}
	err := status.LastError
	key := err.Endpoint + withoutDigits(err)
	d.failuresByError[key]++
	if times := d.failuresByError[key]; bits.OnesCount(times) == 1 {
		d.shared.Logger.Warn("reconnecting", "error", err, "times", times)
	}
}

// logFreshness logs turning stale, and the recovery from that. A start from the cache is neither.
func (d *Driver) logFreshness(now time.Duration) {
	held := d.session.Held()
	isFresh := held != nil && held.IsFresh(now)
	switch {
	case d.wasFresh && !isFresh:
		d.isStaleLogged = true
		d.shared.Logger.Warn("flags are stale: no node confirmed them within the staleness bound", "version", held.Version)
	case d.isStaleLogged && isFresh:
		d.isStaleLogged = false
		d.shared.Logger.Info("flags are fresh again", "version", held.Version)
	}
	d.wasFresh = isFresh
}

// withoutDigits makes errors comparable that differ only in a local port or the name of a temporary file.
func withoutDigits(err error) string {
	return strings.Join(strings.FieldsFunc(err.Error(), unicode.IsDigit), "")
}

func (d *Driver) logBlocked(held *session.Held) {
	if held.Unreadable == d.unreadable {
		return
	}
	if d.unreadable = held.Unreadable; held.Unreadable == "" {
		return
	}
	remedy := "upgrade this client"
	if held.ClusterID == "" {
		remedy = "fetch the bootstrap data with the header Pennon-Encodings: tables, or upgrade this client"
	}
	const namesMax = 20
	d.shared.Logger.Error("flags need an upgrade and return their defaults", "count", len(held.Blocked),
		"flags", held.Blocked[:min(len(held.Blocked), namesMax)], "cause", held.Unreadable, "remedy", remedy)
}

// housekeep logs lost events, and looks for a new token while the current one is rejected.
func (d *Driver) housekeep(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		d.shared.Recorder.Losses.Log(d.shared.Logger, clock.Now(), false)
		if d.shared.Status.Load().TokenRejected {
			d.transport.Token.Reload()
		}
	}
}

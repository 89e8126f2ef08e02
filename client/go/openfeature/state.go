package pennonprovider

import (
	"context"
	"fmt"
	"time"

	"github.com/open-feature/go-sdk/openfeature"

	"pennon"
)

const (
	initTimeMax  = 10 * time.Second
	flushTimeMax = 5 * time.Second
	// The SDK announces READY or ERROR itself after Init returns, and does not say when. Another state must follow that,
	// so it is emitted after a pause, and repeated in case the SDK was slow.
	announcePause = 50 * time.Millisecond
	repeatPause   = time.Second
)

// EventChannel implements openfeature.EventHandler.
func (p *Provider) EventChannel() <-chan openfeature.Event { return p.events }

// Init implements openfeature.StateHandler. It waits up to 10 seconds for a snapshot, unless the token is rejected.
func (p *Provider) Init(openfeature.EvaluationContext) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stop()
	err := p.awaitSnapshot()
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{provider: p, ctx: ctx, reported: openfeature.ProviderReady, statuses: make(chan struct{}), changes: make(chan pennon.Change)}
	if err != nil {
		w.reported = openfeature.ProviderError
	}
	go w.run()
	stopStatuses := p.client.OnStatus(func(pennon.Status) { send(ctx, w.statuses, struct{}{}) })
	stopChanges := p.client.OnChange(func(change pennon.Change) { send(ctx, w.changes, change) })
	p.stop = func() {
		cancel()
		stopChanges()
		stopStatuses()
	}
	return err
}

// Shutdown implements openfeature.StateHandler. It waits up to 5 seconds for the queued exposures and outcomes to be sent.
func (p *Provider) Shutdown() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stop()
	p.stop = func() {}
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeMax)
	defer cancel()
	_, _ = p.client.Flush(ctx) // The client logs losses and failed uploads, and keeps what was not sent.
}

func (p *Provider) awaitSnapshot() error {
	ctx, cancel := context.WithTimeout(context.Background(), initTimeMax)
	defer cancel()
	stopIfRejected := func(status pennon.Status) {
		if status.TokenRejected {
			cancel()
		}
	}
	defer p.client.OnStatus(stopIfRejected)()
	stopIfRejected(p.client.Status())
	err := p.client.WaitFor(ctx, 0)
	if cause := p.client.Status().LastError; err != nil && cause != nil {
		err = cause
	}
	if err != nil {
		return fmt.Errorf("%w: %w", pennon.ErrUnavailable, err)
	}
	return nil
}

// watcher keeps the SDK's state equal to the client's.
type watcher struct {
	provider *Provider
	ctx      context.Context
	reported openfeature.EventType // the state that the SDK has, or will have after Init; "" if that is uncertain
	statuses chan struct{}
	changes  chan pennon.Change
}

func send[T any](ctx context.Context, to chan<- T, value T) {
	select {
	case to <- value:
	case <-ctx.Done():
	}
}

func (w *watcher) run() {
	initial := w.reported
	announce, repeat := time.After(announcePause), time.After(repeatPause)
	for {
		select {
		case <-w.statuses:
		case <-announce:
			w.mayHaveBecome(initial)
		case <-repeat:
			w.mayHaveBecome(initial)
		case change := <-w.changes:
			w.reportState()
			w.emit(openfeature.ProviderConfigChange, change.Version, openfeature.ProviderEventDetails{FlagChanges: change.Flags})
			w.mayHaveBecome(openfeature.ProviderReady) // Older SDKs take a change to mean this.
		case <-w.ctx.Done():
			return
		}
		w.reportState()
	}
}

// mayHaveBecome notes that the SDK may have set this state by itself.
func (w *watcher) mayHaveBecome(state openfeature.EventType) {
	if w.reported != state {
		w.reported = ""
	}
}

func (w *watcher) reportState() {
	status := w.provider.client.Status()
	state, details := openfeature.ProviderReady, openfeature.ProviderEventDetails{}
	switch {
	case status.TokenRejected || !status.Ready:
		state, details.ErrorCode = openfeature.ProviderError, openfeature.GeneralCode
	case !status.Fresh:
		state = openfeature.ProviderStale
	}
	if state != openfeature.ProviderReady && status.LastError != nil {
		details.Message = status.LastError.Error()
	}
	if state != w.reported {
		w.reported = state
		w.emit(state, status.Version, details)
	}
}

func (w *watcher) emit(kind openfeature.EventType, version uint64, details openfeature.ProviderEventDetails) {
	details.EventMetadata = map[string]any{"version": int64(version)}
	send(w.ctx, w.provider.events, openfeature.Event{ProviderName: name, EventType: kind, ProviderEventDetails: details})
}

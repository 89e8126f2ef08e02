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

// Init implements openfeature.StateHandler, as InitWithContext without a deadline.
func (p *Provider) Init(subject openfeature.EvaluationContext) error {
	return p.InitWithContext(context.Background(), subject)
}

// InitWithContext implements openfeature.ContextAwareStateHandler. It waits for a snapshot until the context ends, the
// token is rejected or the provider shuts down. Without a deadline it waits up to 10 seconds.
//
// The context limits only the wait: after an error, the provider still becomes ready when a snapshot arrives.
func (p *Provider) InitWithContext(ctx context.Context, _ openfeature.EvaluationContext) error {
	lifetime, stop := context.WithCancel(context.Background())
	p.replaceStop(stop)
	err := p.awaitSnapshot(ctx, lifetime)
	w := &watcher{provider: p, ctx: lifetime, reported: openfeature.ProviderReady, statuses: make(chan struct{}), changes: make(chan pennon.Change)}
	if err != nil {
		w.reported = openfeature.ProviderError
	}
	go w.run()
	context.AfterFunc(lifetime, p.client.OnStatus(func(pennon.Status) { send(lifetime, w.statuses, struct{}{}) }))
	context.AfterFunc(lifetime, p.client.OnChange(func(change pennon.Change) { send(lifetime, w.changes, change) }))
	return err
}

// Shutdown implements openfeature.StateHandler, as ShutdownWithContext without a deadline.
func (p *Provider) Shutdown() {
	_ = p.ShutdownWithContext(context.Background()) // The client logs failed uploads.
}

// ShutdownWithContext implements openfeature.ContextAwareStateHandler. It ends an Init that is waiting, and sends the
// queued exposures and outcomes until the context ends. Without a deadline it waits up to 5 seconds.
// After an error, the client keeps what was not sent.
func (p *Provider) ShutdownWithContext(ctx context.Context) error {
	p.replaceStop(func() {})
	ctx, cancel := withDefaultTimeout(ctx, flushTimeMax)
	defer cancel()
	_, err := p.client.Flush(ctx) // The client logs losses.
	return err
}

// replaceStop ends the latest Init and its watcher.
func (p *Provider) replaceStop(next func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stop()
	p.stop = next
}

func withDefaultTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, timeout)
}

func (p *Provider) awaitSnapshot(ctx, lifetime context.Context) error {
	waiting, cancel := withDefaultTimeout(ctx, initTimeMax)
	defer cancel()
	defer context.AfterFunc(lifetime, cancel)()
	stopIfRejected := func(status pennon.Status) {
		if status.TokenRejected {
			cancel()
		}
	}
	defer p.client.OnStatus(stopIfRejected)()
	stopIfRejected(p.client.Status())
	err := p.client.WaitFor(waiting, 0)
	cause := p.client.Status().LastError
	switch {
	case err == nil:
		return nil
	case cause == nil:
		return fmt.Errorf("%w: %w", pennon.ErrUnavailable, err)
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w: %w", pennon.ErrUnavailable, ctx.Err(), cause)
	}
	// With the error of a context in the chain, the SDK's event would leave out the cause.
	return fmt.Errorf("%w: %w", pennon.ErrUnavailable, cause)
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

package pennonprovider

import (
	"context"
	"fmt"
	"time"

	"github.com/open-feature/go-sdk/openfeature"

	"pennon"
)

const (
	initTimeMax = 10 * time.Second
	// ownEvent is a key in the metadata of the provider's events, which tells them from those that the SDK makes up.
	ownEvent = "version"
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
	w := &watcher{
		provider: p, ctx: ctx, reported: openfeature.ProviderReady,
		statuses: make(chan struct{}), changes: make(chan pennon.Change), assumed: make(chan openfeature.EventType),
	}
	if err != nil {
		w.reported = openfeature.ProviderError
	}
	assumed := w.reported
	go w.run() // It must run before a handler can be called.
	unsubscribe := w.subscribe(assumed)
	p.stop = func() {
		cancel()
		unsubscribe()
	}
	return err
}

// Shutdown implements openfeature.StateHandler.
func (p *Provider) Shutdown() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stop()
	p.stop = func() {}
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

// watcher keeps the SDK's state equal to the client's, with one event per transition.
type watcher struct {
	provider *Provider
	ctx      context.Context
	reported openfeature.EventType // the state that the SDK has, or will have after Init
	statuses chan struct{}
	changes  chan pennon.Change
	assumed  chan openfeature.EventType
}

func send[T any](ctx context.Context, to chan<- T, value T) {
	select {
	case to <- value:
	case <-ctx.Done():
	}
}

func (w *watcher) subscribe(assumed openfeature.EventType) (unsubscribe func()) {
	// The SDK announces READY or ERROR itself after Init returns. A correction, such as STALE, must follow that.
	handler := func(event openfeature.EventDetails) {
		if event.ProviderName == name && event.EventMetadata[ownEvent] == nil {
			send(w.ctx, w.assumed, assumed)
		}
	}
	openfeature.AddHandler(assumed, &handler)
	stopStatuses := w.provider.client.OnStatus(func(pennon.Status) { send(w.ctx, w.statuses, struct{}{}) })
	stopChanges := w.provider.client.OnChange(func(change pennon.Change) { send(w.ctx, w.changes, change) })
	return func() {
		stopChanges()
		stopStatuses()
		openfeature.RemoveHandler(assumed, &handler)
	}
}

func (w *watcher) run() {
	for {
		select {
		case <-w.statuses:
		case w.reported = <-w.assumed:
		case change := <-w.changes:
			w.reportState()
			w.emit(openfeature.ProviderConfigChange, change.Version, openfeature.ProviderEventDetails{FlagChanges: change.Flags})
			w.reported = openfeature.ProviderReady // The SDK takes a change to mean this.
		case <-w.ctx.Done():
			return
		}
		w.reportState()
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
	details.EventMetadata = map[string]any{ownEvent: int64(version)}
	send(w.ctx, w.provider.events, openfeature.Event{ProviderName: name, EventType: kind, ProviderEventDetails: details})
}

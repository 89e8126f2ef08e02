package events

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"pennon/internal/broadcast"
	"pennon/internal/clock"
	"pennon/internal/wire"
)

const (
	gatherTime  = time.Second
	sendTimeMax = 10 * time.Second
	pauseMin    = 200 * time.Millisecond
	pauseMax    = time.Minute
	// holdTimeMax is how long a batch that may have arrived is retried. Nodes remember ids for days.
	holdTimeMax = 24 * time.Hour

	closeStallMax = 5 * time.Second
	closeTimeMax  = time.Minute
)

// Upload is one attempt to send a batch.
type Upload struct {
	Endpoint   int
	Collection string
	Body       []byte
	// TriedFor is how long ago the batch may first have arrived, or 0.
	TriedFor time.Duration
}

// Send posts an upload. After an error, mayHaveArrived says whether a node may have stored the events.
type Send func(context.Context, Upload) (response []byte, mayHaveArrived bool, err *wire.Error)

// Uploader sends one batch at a time, in order, until a node says what became of each event.
type Uploader struct {
	// FirstEndpoint, if set before Run, chooses the endpoint of each upload that is not a retry.
	FirstEndpoint func() int

	recorder  *Recorder
	send      Send
	logger    *slog.Logger
	endpoints int

	hurry    broadcast.Nudge
	awaited  atomic.Uint64 // the number of events that Flush waits for
	settled  atomic.Uint64
	progress broadcast.Signal

	endpoint   int
	batch      batch
	firstTried time.Duration // 0 while the batch cannot have arrived, and so may grow
	failures   int
	notFound   int // endpoints in a row that lack the collection
	quietUntil time.Duration
}

// NewUploader makes the consumer of a recorder.
func NewUploader(recorder *Recorder, endpoints int, send Send, logger *slog.Logger) *Uploader {
	return &Uploader{
		recorder: recorder, send: send, logger: logger, endpoints: endpoints,
		hurry:    make(broadcast.Nudge, 1),
		endpoint: rand.IntN(endpoints),
	}
}

// Hurry ends the pause after a failure.
func (u *Uploader) Hurry() { u.hurry.Send() }

// Flush waits until the events recorded so far are stored, rejected or dropped.
func (u *Uploader) Flush(ctx context.Context) error {
	recorded := u.recorder.recorded.Load()
	for awaited := u.awaited.Load(); awaited < recorded && !u.awaited.CompareAndSwap(awaited, recorded); {
		awaited = u.awaited.Load()
	}
	u.Hurry()
	if err := u.progress.Until(ctx, func() bool { return u.settled.Load() >= recorded }); err != nil {
		return fmt.Errorf("%d events are not sent yet: %w", recorded-min(u.settled.Load(), recorded), err)
	}
	return nil
}

// Drain stops recording, and flushes for as long as uploads make progress.
func (u *Uploader) Drain() {
	u.recorder.isClosed.Store(true)
	for deadline := clock.Now() + closeTimeMax; clock.Now() < deadline; {
		before := u.settled.Load()
		ctx, cancel := context.WithTimeout(context.Background(), closeStallMax)
		err := u.Flush(ctx)
		cancel()
		if err == nil || u.settled.Load() == before {
			return
		}
	}
}

// Run uploads until the context ends, and then counts the remaining events as dropped.
func (u *Uploader) Run(ctx context.Context) {
	for ctx.Err() == nil {
		u.fill()
		isIdle := len(u.batch) == 0
		if !isIdle {
			if pause := u.askAndUpload(ctx); pause > 0 {
				u.wait(ctx, pause, nil)
				continue
			}
		}
		if isIdle || len(u.batch) == 0 && !u.recorder.isFilling() && u.awaited.Load() <= u.settled.Load() {
			u.wait(ctx, gatherTime, u.recorder.filling)
		}
	}
	u.lose(lostClosed, int(u.recorder.recorded.Load()-u.settled.Load()))
}

func (u *Uploader) wait(ctx context.Context, limit time.Duration, filling broadcast.Nudge) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-u.hurry:
		u.failures = min(u.failures, 1)
	case <-filling:
	case <-timer.C:
	case <-ctx.Done():
	}
}

func (u *Uploader) fill() {
	if u.firstTried != 0 && clock.Now()-u.firstTried > holdTimeMax {
		u.lose(lostUndelivered, len(u.batch))
		u.batch = nil
	}
	if len(u.batch) == 0 {
		u.batch, u.firstTried = nil, 0
	}
	// The prefix does not outlive this call. A memory image may hold an unsent batch, which then grows in every copy.
	var ids idSource
	for size := u.batch.size(); u.firstTried == 0 && len(u.batch) < batchLenMax && size < batchSizeMax; {
		event := u.recorder.Pop()
		if event == nil {
			return
		}
		next := number(ids.idOf(event), event)
		u.batch, size = append(u.batch, next), size+len(next.encoded)+next.withheldLen()
	}
}

// askAndUpload sends the batch, after the question that its attributes need. It returns the pause before the next attempt.
func (u *Uploader) askAndUpload(ctx context.Context) time.Duration {
	isQuestion := u.batch.hasWithheld()
	pause := u.upload(ctx)
	if isQuestion && pause == 0 && len(u.batch) > 0 && !u.batch.hasWithheld() {
		return u.upload(ctx)
	}
	return pause
}

// upload sends the batch once, or an empty one that asks which attributes the node stores.
func (u *Uploader) upload(ctx context.Context) time.Duration {
	if u.FirstEndpoint != nil && u.failures == 0 && u.notFound == 0 {
		u.endpoint = u.FirstEndpoint()
	}
	now := clock.Now()
	upload := Upload{Endpoint: u.endpoint, Collection: u.batch.collection(), Body: u.batch.body()}
	isQuestion := u.batch.hasWithheld()
	if isQuestion {
		upload.Body = batch{}.body()
	}
	if u.firstTried != 0 {
		upload.TriedFor = now - u.firstTried
	}
	limited, cancel := context.WithTimeout(ctx, sendTimeMax)
	defer cancel()
	response, mayHaveArrived, err := u.send(limited, upload)
	if isQuestion && err == nil {
		if invalid := u.batch.disclose(response); invalid != nil {
			return u.backOff(wire.Errorf(wire.Protocol, "invalid response to an upload: %w", invalid))
		}
		return 0
	}
	if !isQuestion && u.firstTried == 0 && (err == nil || mayHaveArrived) {
		u.firstTried = now
	}
	if err == nil {
		if invalid := u.settle(response); invalid != nil {
			return u.backOff(wire.Errorf(wire.Protocol, "invalid response to an upload: %w", invalid))
		}
		u.failures, u.notFound = 0, 0
		return 0
	}
	switch {
	case ctx.Err() != nil:
	case err.Status == http.StatusNotFound || err.Status == http.StatusMethodNotAllowed:
		u.tryNextNode()
	case err.Status == http.StatusBadRequest || err.Status == http.StatusRequestEntityTooLarge || err.Status == http.StatusUnprocessableEntity:
		u.warnOfRejection(err.Error())
		u.lose(lostRejected, len(u.batch))
		u.batch = nil
	default:
		return u.backOff(err)
	}
	return 0
}

func (u *Uploader) backOff(err *wire.Error) time.Duration {
	if u.failures == 0 {
		u.logger.Warn("an event upload failed and will be retried", "error", err)
	}
	pause := pauseMin << min(u.failures, 16)
	if err.RetryAfter != nil {
		pause = max(pause, *err.RetryAfter)
	}
	pause = min(pause, pauseMax)
	u.failures++
	u.endpoint = (u.endpoint + 1) % u.endpoints
	return pause + rand.N(pause/2)
}

// tryNextNode follows a 404 or 405. If every node gave one, the batch is lost.
func (u *Uploader) tryNextNode() {
	u.endpoint = (u.endpoint + 1) % u.endpoints
	if u.notFound++; u.notFound < u.endpoints {
		return
	}
	u.notFound = 0
	u.lose(lostUndelivered, len(u.batch))
	u.batch = nil
}

type result struct {
	ID, Outcome, Code, Detail string
}

// settle removes the events that have an outcome from the batch.
func (u *Uploader) settle(response []byte) error {
	var decoded struct{ Results []result }
	if err := json.Unmarshal(response, &decoded); err != nil {
		return err
	}
	// Outcomes can share an id, such as an order's. Their results are in the order of the batch.
	results := make(map[string][]result, len(decoded.Results))
	for _, one := range decoded.Results {
		results[one.ID] = append(results[one.ID], one)
	}
	var sent, rejected, amended int
	u.batch = slices.DeleteFunc(u.batch, func(n *numbered) bool {
		waiting := results[n.ID]
		if len(waiting) == 0 {
			return false
		}
		results[n.ID] = waiting[1:]
		switch found := waiting[0]; {
		case found.Outcome == "accepted" || found.Outcome == "duplicate":
			sent++
		case found.Outcome != "rejected":
			return false
		case n.amend(found.Code):
			amended++
			return false
		default:
			u.warnOfRejection(found.Detail)
			rejected++
		}
		return true
	})
	if sent+rejected+amended == 0 {
		return errors.New("it has no known outcome for any event")
	}
	u.recorder.sent.Add(uint64(sent))
	u.lose(lostRejected, rejected)
	u.settled.Add(uint64(sent))
	u.progress.Notify()
	return nil
}

func (u *Uploader) warnOfRejection(reason string) {
	if now := clock.Now(); now >= u.quietUntil {
		u.quietUntil = now + lossLogInterval
		u.logger.Warn("a node rejected an event", "reason", reason)
	}
}

func (u *Uploader) lose(cause loss, count int) {
	u.recorder.Losses.add(cause, count)
	u.settled.Add(uint64(count))
	u.progress.Notify()
}

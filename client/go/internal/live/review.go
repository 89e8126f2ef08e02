package live

import (
	"context"
	"time"

	"pennon/internal/clock"
	"pennon/internal/eval"
	"pennon/internal/review"
	"pennon/internal/session"
)

const (
	reviewInterval     = 500 * time.Millisecond
	queuedProposalsMax = 32
)

type queuedProposal struct {
	data []byte
	held *eval.Snapshot // when the message arrived
}

func (d *Driver) queueProposal(data []byte, held *eval.Snapshot) {
	if d.transport.DisableLiveReview {
		return
	}
	select {
	case d.proposals <- queuedProposal{data, held}:
	default:
		d.shared.Logger.Warn("ignoring a proposal: too many are waiting to be loaded")
	}
}

// runReviews has its own goroutine, so that a kill switch never waits for a proposal to load.
func (d *Driver) runReviews(ctx context.Context) {
	proposals := &d.shared.Proposals
	var due <-chan time.Time // nil while no report is scheduled
	for {
		select {
		case queued := <-d.proposals:
			d.loadProposal(queued)
		case <-due:
			due = nil
			proposals.Expire(clock.Now())
			if counts := proposals.TakeCounts(); len(counts) > 0 {
				d.spawn(func() { d.reportProposals(ctx, counts) })
			}
		case <-ctx.Done():
			proposals.Expire(session.Never)
			return
		}
		if !proposals.Any() {
			due = nil
		} else if due == nil {
			due = time.After(reviewInterval)
		}
	}
}

func (d *Driver) loadProposal(queued queuedProposal) {
	defer func() {
		if cause := recover(); cause != nil {
			d.shared.Logger.Error("ignoring a proposal that caused a panic", "panic", cause)
		}
	}()
	if err := d.shared.Proposals.Receive(queued.data, queued.held, clock.Now()); err != nil {
		d.shared.Logger.Warn("ignoring an invalid proposal", "error", err)
	}
}

func (d *Driver) reportProposals(ctx context.Context, counts []review.Count) {
	// Close waits for the request, because a report that arrives after the goodbye would list the client again.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), usageTimeMax)
	defer cancel()
	if err := d.transport.ReportProposals(ctx, d.shared.Status.Load().Endpoint, counts); err != nil {
		d.shared.Logger.Debug("a live review report failed", "error", err)
	}
}

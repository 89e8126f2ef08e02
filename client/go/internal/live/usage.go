package live

import (
	"context"
	"sync/atomic"
	"time"

	"pennon/internal/broadcast"
	"pennon/internal/transport"
	"pennon/internal/usage"
)

const (
	usageIntervalFirst = time.Second
	usageIntervalMax   = time.Minute
	usageTimeMax       = 3 * time.Second
	goodbyeTimeMax     = 5 * time.Second // for all endpoints together
)

// reporter sends the counts: new results soon after the start, then all every minute, and at the end.
type reporter struct {
	shared    *Shared
	transport *transport.Transport
	pending   *usage.Pending

	wake             broadcast.Nudge
	flushesRequested atomic.Uint64
	flushesDone      atomic.Uint64
}

func (r *reporter) run(ctx context.Context) {
	timer := time.NewTimer(usageIntervalFirst)
	defer timer.Stop()
	for interval := usageIntervalFirst; ; {
		select {
		case <-timer.C:
		case <-r.wake:
			requested := r.flushesRequested.Load() // before the counts are collected
			r.report(context.WithoutCancel(ctx), r.shared.Status.Load().Endpoint, usage.Everything)
			r.flushesDone.Store(requested)
			r.shared.Changed.Notify()
			continue
		case <-ctx.Done():
			return
		}
		scope := usage.Unreported
		if interval = min(2*interval, usageIntervalMax); interval == usageIntervalMax {
			scope = usage.Everything
		}
		// Close waits for the request, because the counts of a cancelled one would be lost.
		r.report(context.WithoutCancel(ctx), r.shared.Status.Load().Endpoint, scope)
		timer.Reset(interval)
	}
}

// sayGoodbye tries the current endpoint first, and then the others.
func (r *reporter) sayGoodbye() {
	ctx, cancel := context.WithTimeout(context.Background(), goodbyeTimeMax)
	defer cancel()
	first, count := r.shared.Status.Load().Endpoint, len(r.transport.Endpoints)
	for i := 0; i < count && ctx.Err() == nil; i++ {
		if r.report(ctx, (first+i)%count, usage.Goodbye) {
			return
		}
	}
}

// report is false if a request failed. It sends nothing before a node has said that it accepts usage.
func (r *reporter) report(ctx context.Context, endpoint int, scope usage.Scope) bool {
	held := r.shared.Held.Load()
	r.shared.Counts.Collect(r.pending)
	r.pending.Limit(func(flag string) bool { return held != nil && held.Flag(flag) != nil })
	if !r.transport.AcceptsUsage.Load() {
		return true
	}
	for _, report := range r.pending.Due(scope) {
		request, cancel := context.WithTimeout(ctx, usageTimeMax)
		outcome, err := r.transport.ReportUsage(request, endpoint, report)
		cancel()
		r.pending.Settle(report, outcome)
		if err != nil {
			r.shared.Logger.Debug("a usage report failed", "error", err)
			return false
		}
	}
	return true
}

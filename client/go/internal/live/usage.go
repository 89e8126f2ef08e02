package live

import (
	"context"
	"time"

	"pennon/internal/transport"
)

const (
	usageIntervalFirst = time.Second
	usageIntervalMax   = time.Minute
	usageTimeMax       = 3 * time.Second
)

// usage reports which flags were evaluated: new ones soon after the start, then all every minute, and at the end.
type usage struct {
	shared    *Shared
	transport *transport.Transport
	unsent    map[string]bool
	reported  map[string]bool // by the early reports, which do not repeat a flag
}

func (u *usage) run(ctx context.Context) {
	timer := time.NewTimer(usageIntervalFirst)
	defer timer.Stop()
	for interval := usageIntervalFirst; ; timer.Reset(interval) {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		interval = min(2*interval, usageIntervalMax)
		u.report(ctx, interval == usageIntervalMax)
	}
}

// report keeps the flags of a failed request for the next one.
func (u *usage) report(ctx context.Context, mayRepeat bool) {
	held := u.shared.Held.Load()
	if held == nil || !u.transport.AcceptsUsage.Load() {
		return
	}
	if mayRepeat {
		clear(u.reported)
	}
	for _, flag := range held.TakeUsed() {
		u.unsent[flag] = true
	}
	var flags []string
	for flag := range u.unsent {
		if held.Flag(flag) == nil {
			delete(u.unsent, flag)
		} else if !u.reported[flag] {
			flags = append(flags, flag)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, usageTimeMax)
	defer cancel()
	if err := u.transport.ReportUsage(ctx, u.shared.Status.Load().Endpoint, flags); err != nil {
		u.shared.Logger.Debug("a usage report failed", "error", err)
		return
	}
	for _, flag := range flags {
		delete(u.unsent, flag)
		u.reported[flag] = true
	}
}

package session

import "time"

const (
	receiptTimeMax = 5 * time.Second
	receiptGapMin  = 50 * time.Millisecond
	receiptGapMax  = 5 * time.Minute
)

// receipts decides when to acknowledge: one receipt at a time, and one per heartbeat interval unless the node asks.
type receipts struct {
	// part of the interval passes between a change and its receipt, so that clients do not all respond together.
	part     float64
	gap      time.Duration // 0 while there is no node to tell
	due      time.Duration // Never if nothing changed
	isAsked  bool
	asked    uint64
	lastID   uint64
	sentAt   time.Duration
	inFlight *Effect
	failures int
}

func (r *receipts) areOpen() bool { return r.gap > 0 }

func (r *receipts) open(heartbeat time.Duration) {
	r.gap = clamp(heartbeat, receiptGapMin, receiptGapMax)
}

func (r *receipts) close() {
	if r.inFlight != nil {
		r.due = 0
	}
	r.gap, r.isAsked, r.asked, r.inFlight = 0, false, 0, nil
}

func (r *receipts) changed(now time.Duration) {
	if r.due == Never {
		r.due = now + scale(r.gap, r.part)
	}
}

func (r *receipts) hurry() {
	if r.due != Never {
		r.due = 0
	}
}

func (r *receipts) ask(version uint64) { r.isAsked, r.asked = true, max(r.asked, version) }

// landed returns the receipt, unless it was given up before.
func (r *receipts) landed(id uint64, ok bool) *Effect {
	sent := r.inFlight
	if sent == nil || sent.Receipt != id {
		return nil
	}
	r.inFlight = nil
	if !ok {
		r.failures++
		r.due = 0
		return sent
	}
	r.failures = 0
	if r.asked <= sent.Version {
		r.isAsked, r.asked = false, 0
	}
	return sent
}

// next returns the receipt to send now, if any.
func (r *receipts) next(held *Held, endpoint int, now time.Duration) *Effect {
	if r.inFlight != nil && now >= r.sentAt+receiptTimeMax {
		r.landed(r.lastID, false)
	}
	if r.wakeAt(held.Version) > now {
		return nil
	}
	r.lastID++
	r.inFlight = &Effect{Kind: Acknowledge, Receipt: r.lastID, Endpoint: endpoint, Version: held.Version, Readable: held.Readable}
	r.due, r.sentAt = Never, now
	return r.inFlight
}

func (r *receipts) wakeAt(have uint64) time.Duration {
	if r.inFlight != nil {
		return r.sentAt + receiptTimeMax
	}
	if !r.areOpen() {
		return Never
	}
	due := r.due
	if r.isAsked && r.asked <= have {
		if r.failures == 0 {
			return 0
		}
		due = 0
	}
	if r.lastID == 0 {
		return due
	}
	return max(due, r.sentAt+min(r.gap<<min(r.failures, doublingsMax), receiptGapMax))
}

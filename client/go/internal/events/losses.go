package events

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const lossLogInterval = 10 * time.Second

type loss int

const (
	lostFull loss = iota
	lostInvalid
	lostClosed
	lostRejected
	lostUndelivered
	lossCauses
)

var explanations = [lossCauses]string{
	lostFull:        "did not fit in the queue (raise ExposureCapacity)",
	lostInvalid:     "had an invalid subject key, metric or value",
	lostClosed:      "were not sent before the client stopped",
	lostRejected:    "were rejected by a node",
	lostUndelivered: "were not accepted by any node",
}

// Losses counts the events that were dropped or rejected.
type Losses struct {
	counts [lossCauses]atomic.Uint64

	mu         sync.Mutex
	taken      uint64
	logged     [lossCauses]uint64
	quietUntil time.Duration
}

func (l *Losses) add(cause loss, count int) { l.counts[cause].Add(uint64(count)) }

func (l *Losses) total() (total uint64) {
	for cause := range l.counts {
		total += l.counts[cause].Load()
	}
	return total
}

// Take returns the number of losses since the last call.
func (l *Losses) Take() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.taken
	l.taken = l.total()
	return l.taken - before
}

// Log warns of the losses since the last warning. Unless forced, it does so at most every 10 seconds.
func (l *Losses) Log(logger *slog.Logger, now time.Duration, force bool) {
	l.mu.Lock()
	var total uint64
	var causes []string
	for cause := range l.counts {
		if count := l.counts[cause].Load() - l.logged[cause]; count > 0 && (force || now >= l.quietUntil) {
			l.logged[cause] += count
			total += count
			causes = append(causes, fmt.Sprintf("%d %s", count, explanations[cause]))
		}
	}
	if total > 0 {
		l.quietUntil = now + lossLogInterval
	}
	l.mu.Unlock()
	if total > 0 {
		logger.Warn("dropped exposures or outcomes", "count", total, "causes", strings.Join(causes, "; "))
	}
}

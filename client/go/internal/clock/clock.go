// Package clock is a monotonic clock that keeps running while the machine is suspended.
//
// Go's monotonic clock stops during suspend, and reading CLOCK_BOOTTIME takes a system call. But time.Now also reads
// the wall clock, and a suspend moves the two apart. So the slow path runs only when their difference has changed.
package clock

import (
	"sync/atomic"
	"time"
)

// ErrorMax is the most by which Now can lag. Add it to an age that must be an upper bound.
const ErrorMax = time.Millisecond

// calibration is valid while the wall clock is ahead of the monotonic clock by skew.
type calibration struct {
	skew      time.Duration
	suspended time.Duration
}

var (
	origin  = time.Now()
	current atomic.Pointer[calibration]
)

func init() { current.Store(&calibration{}) }

// Now returns the time since the process started.
func Now() time.Duration {
	known := current.Load()
	awake, skew := read()
	// A thread that is descheduled between the two clocks also sees a change, but not twice in a row.
	if !known.isValid(skew) {
		awake, skew = read()
	}
	if known.isValid(skew) {
		return awake + known.suspended
	}
	next := known.after(skew, suspendedTime)
	// If another goroutine won, its measurement is as good as this one.
	current.CompareAndSwap(known, next)
	return awake + next.suspended
}

func read() (awake, skew time.Duration) {
	now := time.Now()
	awake = now.Sub(origin)
	return awake, time.Duration(now.UnixNano()-origin.UnixNano()) - awake
}

func (c *calibration) isValid(skew time.Duration) bool {
	return (skew - c.skew).Abs() <= ErrorMax
}

// after recalibrates. Without a measurement, a forward jump of the wall clock counts as a suspend, which can only make
// a snapshot look older than it is.
func (c *calibration) after(skew time.Duration, measure func() (time.Duration, bool)) *calibration {
	suspended, ok := measure()
	if !ok {
		suspended = c.suspended + skew - c.skew
	}
	return &calibration{skew: skew, suspended: max(suspended, c.suspended)}
}

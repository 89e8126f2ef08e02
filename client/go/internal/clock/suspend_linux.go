package clock

import (
	"syscall"
	"time"
	"unsafe"
)

const (
	clockMonotonic = 1
	clockBoottime  = 7
)

var suspendedAtStart, _ = suspendedSinceBoot()

// suspendedTime returns how long the machine was suspended since the process started.
func suspendedTime() (time.Duration, bool) {
	suspended, ok := suspendedSinceBoot()
	return suspended - suspendedAtStart, ok
}

func suspendedSinceBoot() (time.Duration, bool) {
	// Being descheduled between the readings falsifies their difference, so retry a slow measurement.
	for range 10 {
		before, _ := readClock(clockMonotonic)
		boot, ok := readClock(clockBoottime)
		after, _ := readClock(clockMonotonic)
		if after-before < ErrorMax/10 {
			return boot - before, ok
		}
	}
	return 0, false
}

func readClock(clock uintptr) (time.Duration, bool) {
	var now syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clock, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano()), errno == 0
}

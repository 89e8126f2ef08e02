package clock

import (
	"runtime"
	"testing"
	"time"
)

func TestRecalibration(t *testing.T) {
	known := &calibration{skew: time.Second, suspended: time.Minute}
	for name, one := range map[string]struct {
		skew, measured, want time.Duration
	}{
		"a suspend":                     {time.Second + time.Hour, time.Minute + time.Hour, time.Minute + time.Hour},
		"the wall clock is set forward": {time.Hour, time.Minute, time.Minute},
		"the wall clock is set back":    {-time.Hour, time.Minute, time.Minute},
		"a forward jump, unmeasured":    {time.Second + time.Hour, 0, time.Minute + time.Hour},
		"a backward jump, unmeasured":   {-time.Hour, 0, time.Minute},
		"a measurement that errs low":   {time.Hour, time.Minute - 1, time.Minute},
	} {
		next := known.after(one.skew, func() (time.Duration, bool) { return one.measured, one.measured != 0 })
		if known.isValid(one.skew) || !next.isValid(one.skew) || next.suspended != one.want {
			t.Errorf("%s: got %+v, want %v", name, next, one.want)
		}
	}
}

func TestLinuxMeasuresSuspend(t *testing.T) {
	measured := false
	for range 100 {
		_, ok := suspendedTime()
		measured = measured || ok
	}
	if measured != (runtime.GOOS == "linux") {
		t.Fatalf("measured: %v", measured)
	}
}

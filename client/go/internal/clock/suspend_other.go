//go:build !linux

package clock

import "time"

func suspendedTime() (time.Duration, bool) { return 0, false }

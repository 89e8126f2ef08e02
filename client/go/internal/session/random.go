package session

import (
	"math"
	"time"
)

// Random draws a number in [0, 1). The order of draws is fixed by the session traces.
type Random func() float64

// between returns a random time from low*limit up to limit.
func (r Random) between(low float64, limit time.Duration) time.Duration {
	return scale(limit, low+(1-low)*r())
}

// index draws only if there is a choice.
func (r Random) index(length int) int {
	if length <= 1 {
		return 0
	}
	return int(r() * float64(length))
}

func scale(d time.Duration, factor float64) time.Duration {
	return time.Duration(math.Round(float64(d) * factor))
}

func clamp(d, low, high time.Duration) time.Duration { return max(low, min(d, high)) }

package events

import (
	"sync/atomic"
	"time"
)

const (
	// repeatWindow is how long the same exposure is not recorded again, unless its cell is needed for others.
	repeatWindow = 600 // seconds
	// secondsMask selects the part of a cell that holds when it was written. The rest is from the hash.
	secondsMask = 1<<24 - 1
)

// recent is a lock-free table of exposure hashes. Each row is one cache line.
type recent [4096][8]atomic.Uint64

// cellOf is never 0, which marks an unused cell.
func cellOf(hash uint64, now time.Duration) uint64 {
	return (hash|(secondsMask+1))&^secondsMask | uint64(now/time.Second)&secondsMask
}

// age is in seconds, plus 1 because another goroutine may have read the clock slightly later.
func age(found, cell uint64) uint64 { return (cell - found + 1) & secondsMask }

func isSame(found, cell uint64) bool {
	return found&^secondsMask == cell&^secondsMask && age(found, cell) <= repeatWindow+1
}

func (r *recent) has(hash uint64, now time.Duration) bool {
	row, cell := &r[hash%uint64(len(r))], cellOf(hash, now)
	for i := range row {
		if isSame(row[i].Load(), cell) {
			return true
		}
	}
	return false
}

// add replaces the oldest cell of the row. Of concurrent calls with one hash, only one returns true.
func (r *recent) add(hash uint64, now time.Duration) bool {
	row, cell := &r[hash%uint64(len(r))], cellOf(hash, now)
	for {
		var oldest int
		var oldestFound, oldestAge uint64
		for i := range row {
			found := row[i].Load()
			if isSame(found, cell) {
				return false
			}
			foundAge := age(found, cell)
			if found == 0 {
				foundAge = secondsMask + 1
			}
			if i == 0 || foundAge > oldestAge {
				oldest, oldestFound, oldestAge = i, found, foundAge
			}
		}
		if row[oldest].CompareAndSwap(oldestFound, cell) {
			return true
		}
	}
}

package usage

import (
	"maps"
	"sync/atomic"
	"unicode/utf8"

	"pennon/internal/host"
)

const (
	unknownKeysMax = 100
	textLenMax     = 128
)

// Counts queues the counters that have reads. Counters belong to the states of snapshots, and the queue finds those
// of replaced, removed and pinned states too. It takes no lock.
type Counts struct {
	unknown  atomic.Pointer[map[string]*Counter] // by flag key; copied on write
	bulk     *Counter
	overflow *Counter // reads of unknown keys beyond the limit
	newest   atomic.Pointer[Counter]
}

// NewCounts starts without reads.
func NewCounts() *Counts {
	c := &Counts{bulk: NewCounter("", Bulk, ""), overflow: &Counter{}}
	c.unknown.Store(&map[string]*Counter{})
	return c
}

// Add counts a read, and reports whether it is the counter's first since the last collection.
func (c *Counts) Add(counter *Counter, fallback Fallback) (isFirst bool) {
	// Add counts and then checks the mark; Collect clears the mark and then takes. So no read stays behind unmarked.
	if !counter.tryIncrement(fallback) {
		counter.incrementShard(fallback)
	}
	if counter.isQueued.Load() || counter.isQueued.Swap(true) {
		return false
	}
	for counter.next = c.newest.Load(); !c.newest.CompareAndSwap(counter.next, counter); {
		counter.next = c.newest.Load()
	}
	return true
}

// AddBulk counts a read of all flags.
func (c *Counts) AddBulk() { c.Add(c.bulk, NoFallback) }

// Unknown returns the counter for a key that is not in the snapshot.
func (c *Counts) Unknown(flag string, result Result) *Counter {
	if counter := (*c.unknown.Load())[flag]; counter != nil {
		return counter.With(result, Problem{})
	}
	for key := Cut(flag); ; {
		known := c.unknown.Load()
		if counter := (*known)[key]; counter != nil {
			return counter.With(result, Problem{})
		}
		if len(*known) >= unknownKeysMax {
			return c.overflow
		}
		more, counter := maps.Clone(*known), NewCounter(key, result, "")
		more[counter.key.Flag] = counter
		c.unknown.CompareAndSwap(known, &more)
	}
}

// Collect moves the reads so far. Calls must not overlap.
func (c *Counts) Collect(into *Pending) {
	c.unknown.Store(&map[string]*Counter{})
	for next := c.newest.Swap(nil); next != nil; {
		counter := next
		next, counter.next = counter.next, nil
		counter.isQueued.Store(false)
		for fallback := range fallbackCount {
			if count := counter.take(fallback); counter == c.overflow {
				into.lost += count
			} else if count > 0 {
				key := counter.key
				key.Fallback = fallback
				into.add(key, counter.problem, count)
			}
		}
	}
}

// Cut returns valid UTF-8 that fits a key or header of a report.
func Cut(text string) string {
	text = host.Valid(text)
	end := min(len(text), textLenMax)
	for end < len(text) && !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end]
}

// Package usage counts the reads of flags, and decides what to report of them (docs/internals/streams.md).
package usage

import (
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	_ "unsafe" // for go:linkname
)

// shardsMax limits a contended counter to 2 KiB. It is a power of two.
const shardsMax = 32

// Result is what a read gave its caller, or what was wrong with an attribute.
type Result uint8

// The zero Result means that no attribute was wrong.
const (
	Variant Result = iota + 1
	Default
	NotFound
	WrongType
	Bulk
	MissingAttribute
	WrongAttributeType
)

var resultNames = [...]string{"", "variant", "default", "not_found", "wrong_type", "bulk", "missing_attribute", "wrong_attribute_type"}

// IsError reports whether a mistake gave the caller its default.
func (r Result) IsError() bool { return r == NotFound || r == WrongType }

func (r Result) String() string { return resultNames[r] }

// MarshalText gives the name in reports.
func (r Result) MarshalText() ([]byte, error) { return []byte(resultNames[r]), nil }

// Fallback is the default in the caller's code, which only boolean reads report.
type Fallback uint8

// NoFallback is for every read that is not boolean.
const (
	NoFallback Fallback = iota
	FallbackFalse
	FallbackTrue
	fallbackCount
)

// FallbackOf converts the default of a boolean read.
func FallbackOf(value bool) Fallback {
	if value {
		return FallbackTrue
	}
	return FallbackFalse
}

// MarshalJSON gives the boolean in reports, which omit NoFallback.
func (f Fallback) MarshalJSON() ([]byte, error) {
	return strconv.AppendBool(nil, f == FallbackTrue), nil
}

// Problem is an attribute that an evaluation needed but could not use.
type Problem struct {
	Result    Result
	Attribute string
}

// Counter counts the reads of a flag that have the same result and problem, so that a read is one atomic write.
// It has a count for each Fallback, so that a boolean read needs no search for a sibling.
type Counter struct {
	key      Key
	problem  Problem
	base     [fallbackCount]atomic.Uint64
	shards   atomic.Pointer[[]shard] // allocated when two threads first collide on base
	sibling  atomic.Pointer[Counter] // the same flag with another result or problem
	isQueued atomic.Bool
	next     *Counter // in the queue of Counts
}

// shard fills a cache line.
type shard struct {
	counts [fallbackCount]atomic.Uint64
	_      [64 - 8*fallbackCount]byte
}

// NewCounter copies the names, so that a queued counter keeps no old state in memory.
func NewCounter(flag string, result Result, variant string) *Counter {
	return &Counter{key: Key{Flag: strings.Clone(flag), Result: result, Name: strings.Clone(variant)}}
}

// With returns the sibling of a new counter that has this result and problem. It allocates only the first time.
func (c *Counter) With(result Result, problem Problem) *Counter {
	if c.key.Result == result && problem.Result == 0 {
		return c
	}
	return c.findSibling(result, problem)
}

func (c *Counter) findSibling(result Result, problem Problem) *Counter {
	for last := c; ; {
		next := last.sibling.Load()
		switch {
		case next == nil:
			last.sibling.CompareAndSwap(nil, c.newSibling(result, problem))
		case next.key.Result == result && next.problem == problem:
			return next
		default:
			last = next
		}
	}
}

func (c *Counter) newSibling(result Result, problem Problem) *Counter {
	sibling := &Counter{key: Key{Flag: c.key.Flag, Result: result}, problem: Problem{problem.Result, strings.Clone(problem.Attribute)}}
	if result == Variant {
		sibling.key.Name = c.key.Name
	}
	return sibling
}

// tryIncrement fails once threads have contended. It is apart from incrementShard so that it is inlined.
func (c *Counter) tryIncrement(fallback Fallback) bool {
	base := &c.base[fallback]
	count := base.Load()
	return c.shards.Load() == nil && base.CompareAndSwap(count, count+1)
}

func (c *Counter) incrementShard(fallback Fallback) {
	shards := c.shards.Load()
	if shards == nil {
		shards = c.addShards()
	}
	processor := procPin()
	procUnpin()
	(*shards)[processor&(len(*shards)-1)].counts[fallback].Add(1)
}

func (c *Counter) addShards() *[]shard {
	count := 2
	for count < min(runtime.GOMAXPROCS(0), shardsMax) {
		count *= 2
	}
	shards := make([]shard, count)
	c.shards.CompareAndSwap(nil, &shards)
	return c.shards.Load()
}

func (c *Counter) take(fallback Fallback) uint64 {
	count := c.base[fallback].Swap(0)
	if shards := c.shards.Load(); shards != nil {
		for i := range *shards {
			count += (*shards)[i].counts[fallback].Swap(0)
		}
	}
	return count
}

// procPin returns the number of the current processor. Go has no public function for that, and keeps these two
// available to other packages (go.dev/issue/67401).
//
//go:linkname procPin runtime.procPin
func procPin() int

//go:linkname procUnpin runtime.procUnpin
func procUnpin()

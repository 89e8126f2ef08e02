package review

import (
	"math"
	"math/bits"
	"reflect"
	"sync"
	"sync/atomic"

	"pennon/internal/eval"
	"pennon/internal/rawjson"
	"pennon/internal/usage"
)

// Count is an entry of a report.
type Count struct {
	ID        string `json:"id"`
	Flag      string `json:"flag"`
	Bulk      bool   `json:"bulk"`
	Result    string `json:"result"`
	Before    string `json:"before,omitempty"`
	After     string `json:"after,omitempty"`
	Attribute string `json:"attribute,omitempty"`
	Reads     uint64 `json:"reads"`
	Weight    uint64 `json:"weight"`
}

// comparison counts either the single or the bulk reads of one flag.
type comparison struct {
	before, after *eval.Node // nil if that snapshot lacks the flag
	reads         atomic.Uint64
	mu            sync.Mutex // Only sampled reads take it, after they have evaluated.
	tallies       map[outcome]tally
}

// outcome is a problem, or else a pair of variants. A variant that gives no value is nil.
type outcome struct {
	before, after *eval.Variant
	problem       usage.Problem
}

type tally struct{ reads, weight uint64 }

func comparisons(flags []string, held, proposed *eval.Snapshot) map[string]*comparison {
	byFlag := map[string]*comparison{}
	for _, flag := range flags {
		byFlag[flag] = &comparison{before: held.Flag(flag), after: proposed.Flag(flag), tallies: map[outcome]tally{}}
	}
	return byFlag
}

// Weight returns how many reads the read with this number stands for, or 0 if it is skipped.
func Weight(read uint64) uint64 {
	if read > math.MaxUint32 {
		return 0
	}
	// One read of each block is evaluated. A hash picks it, so that periodic traffic does not bias the sample.
	shift := max(bits.Len64(read)-10, 0)
	blockLen := uint64(1) << shift
	picked := (uint32(read>>shift) * 0x9E3779B1) >> (32 - shift)
	if read%blockLen != uint64(picked) {
		return 0
	}
	return blockLen
}

func (c *comparison) read(subject eval.Subject, served *eval.Env) {
	weight := Weight(c.reads.Add(1) - 1)
	if weight == 0 {
		return
	}
	defer func() { _ = recover() }() // A fault in a proposal loses this count, not the application's read.

	// Both evaluations see the same time, and neither logs.
	now := served.NowMillis()
	env := eval.Env{NowMillis: func() int64 { return now }, Unusable: func(string) {}, Host: served.Host}
	before := variantOf(c.before, subject, &env)
	env.Problems = map[usage.Problem]bool{}
	after := variantOf(c.after, subject, &env)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.add(outcome{before: before, after: after}, weight)
	for problem := range env.Problems {
		c.add(outcome{problem: problem}, weight)
	}
}

func variantOf(flag *eval.Node, subject eval.Subject, env *eval.Env) *eval.Variant {
	if flag == nil {
		return nil
	}
	decision, _ := flag.Evaluate(subject, env, nil)
	if decision.Variant == nil || decision.Variant.JSON == "null" {
		return nil
	}
	return decision.Variant
}

func (c *comparison) add(o outcome, weight uint64) {
	sum := c.tallies[o]
	c.tallies[o] = tally{sum.reads + 1, sum.weight + weight}
}

func (c *comparison) take(id, flag string, isBulk bool) (counts []Count) {
	c.mu.Lock()
	tallies := c.tallies
	c.tallies = map[outcome]tally{}
	c.reads.Store(0)
	c.mu.Unlock()
	for o, sum := range tallies {
		counts = append(counts, Count{
			ID: id, Flag: flag, Bulk: isBulk, Result: o.result(), Before: nameOf(o.before), After: nameOf(o.after),
			Attribute: o.problem.Attribute, Reads: sum.reads, Weight: sum.weight,
		})
	}
	return counts
}

func (o outcome) result() string {
	switch {
	case o.problem.Result != 0:
		return o.problem.Result.String()
	case nameOf(o.before) == nameOf(o.after) && reflect.DeepEqual(valueOf(o.before), valueOf(o.after)):
		return "same"
	}
	return "moved"
}

func nameOf(variant *eval.Variant) string {
	if variant == nil {
		return ""
	}
	return variant.Name
}

// valueOf decodes the value, because the order of an object's fields is no difference.
func valueOf(variant *eval.Variant) (value any) {
	if variant != nil {
		_ = rawjson.Unmarshal(string(variant.JSON), &value) // It was validated with its message.
	}
	return value
}

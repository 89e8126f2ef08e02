// Package eval compiles the JSON states of client/conformance/states.md and evaluates flags on immutable snapshots.
package eval

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"pennon/internal/rawjson"
)

// The kinds of states that this release evaluates.
const (
	KindFlag    = "flag"
	KindSegment = "segment"
)

// Key names a state.
type Key struct {
	Kind string
	Name string
}

func (k Key) String() string { return fmt.Sprintf("%.20s %.256q", k.Kind, k.Name) }

// Digest is the hash of a state, or the sum of such hashes modulo 2^128.
type Digest struct {
	high, low uint64
}

// ReadDigest reads 32 hexadecimal digits.
func ReadDigest(r *rawjson.Reader, f rawjson.Field) Digest {
	bytes, err := hex.DecodeString(r.Text(f))
	if err != nil || len(bytes) != 16 {
		r.Fail("field %q: expected 32 hexadecimal digits", f.Name)
		return Digest{}
	}
	return Digest{binary.BigEndian.Uint64(bytes), binary.BigEndian.Uint64(bytes[8:])}
}

func (d Digest) String() string { return fmt.Sprintf("%016x%016x", d.high, d.low) }

func (d Digest) plus(other Digest) Digest {
	low, carry := bits.Add64(d.low, other.low, 0)
	return Digest{d.high + other.high + carry, low}
}

func (d Digest) minus(other Digest) Digest {
	low, borrow := bits.Sub64(d.low, other.low, 0)
	return Digest{d.high - other.high - borrow, low}
}

// state is a compiled flag or segment. It refers to other states by their position in uses.
type state struct {
	keys *keyTable // nil if it lists no subject keys
	flagState
	segment *segmentState

	key       Key
	hash      Digest
	changedAt uint64
	source    rawjson.Value // the strings of the state point into it
	uses      []Key         // with one entry for each reference
	// ruleSource is the part of source that edits of clause values need.
	ruleSource rawjson.Value
	// expand is set if source has edits in place of lists of keys. It returns the complete state.
	expand func() rawjson.Value
	// unreadable says why the state cannot be evaluated, apart from a flag's off variant.
	unreadable error
}

func (s *state) json() rawjson.Value {
	if s.expand != nil {
		return s.expand()
	}
	return s.source
}

type compiler struct {
	rawjson.Reader
	state      *state
	baseKeys   *keyTable
	keySources []rawjson.Value
	keyLists   [][]string
}

// compile fails only if the state cannot even be identified. With baseKeys, its lists of keys may be edits.
func compile(source rawjson.Value, baseKeys *keyTable) (*state, error) {
	// Without the copy, one state would keep its whole message in memory.
	s := &state{source: rawjson.Value(strings.Clone(string(source)))}
	c := compiler{state: s, baseKeys: baseKeys}
	fields := c.Object(rawjson.Field{Name: "state", Value: s.source})
	s.key = Key{c.Text(fields.Take("kind")), c.Text(fields.Take("key"))}
	s.hash = ReadDigest(&c.Reader, fields.Take("hash"))
	if c.Err != nil {
		return nil, c.Err
	}
	s.changedAt = c.Version(fields.Take("changed_at"))
	switch s.key.Kind {
	case KindFlag:
		c.flag(fields)
	case KindSegment:
		c.segment(fields)
	}
	s.keys = c.keyTable()
	s.unreadable = c.Err
	return s, nil
}

func (c *compiler) takeRules(fields *rawjson.Members) rawjson.Field {
	rules := fields.Take("rules")
	c.state.ruleSource = rules.Value
	return rules
}

func (c *compiler) use(kind, name string) int {
	c.state.uses = append(c.state.uses, Key{kind, name})
	return len(c.state.uses) - 1
}

func (c *compiler) oneOf(f rawjson.Field, known ...string) string {
	text := c.Text(f)
	if !slices.Contains(known, text) {
		c.Fail("unknown %s %.40q", f.Name, text)
	}
	return text
}

// CheckKey validates the key of a flag, an environment or an application.
func CheckKey(what, key string) error {
	const allowed = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._:/-"
	if key == "" || len(key) > 256 || strings.Trim(key, allowed) != "" {
		return fmt.Errorf("invalid %s %.300q: a key has 1 to 256 characters of A-Z a-z 0-9 . _ : / -", what, key)
	}
	return nil
}

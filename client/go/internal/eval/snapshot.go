package eval

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pennon/internal/rawjson"
)

// Snapshot is all states of an environment at one version. It never changes.
type Snapshot struct {
	Version uint64
	Digest  Digest
	// Blocked lists the flags that need an unreadable state, sorted.
	Blocked []string
	// Unreadable describes one such state.
	Unreadable string

	flags  map[string]*Node
	others map[Key]*Node
	lastID uint32
}

// Delta is the difference between two versions.
type Delta struct {
	From, To uint64
	Upserts  []rawjson.Value
	Removals []Key
	Digest   Digest
}

// ErrGap means that a delta does not start at the snapshot's version, or does not advance it.
var ErrGap = errors.New("the versions do not continue the snapshot")

// Load builds a snapshot.
func Load(version uint64, states []rawjson.Value) (*Snapshot, error) {
	s := &Snapshot{Version: version, flags: make(map[string]*Node, len(states)), others: map[Key]*Node{}}
	for _, source := range states {
		compiled, err := compile(source, nil)
		if err != nil {
			return nil, err
		}
		if s.node(compiled.key) != nil {
			return nil, fmt.Errorf("%s occurs twice", compiled.key)
		}
		s.put(compiled)
	}
	s.linkAll()
	return s, nil
}

// Check compares the digest with the one that came with the states.
func (s *Snapshot) Check(digest Digest) error {
	if s.Digest != digest {
		return fmt.Errorf("the states add up to digest %s, not %s", s.Digest, digest)
	}
	return nil
}

// Apply returns the snapshot after a delta.
func (s *Snapshot) Apply(delta *Delta) (*Snapshot, error) {
	if delta.From != s.Version || delta.To <= s.Version {
		return nil, fmt.Errorf("%w: from %d to %d, but the client has %d", ErrGap, delta.From, delta.To, s.Version)
	}
	next, err := s.WithChanges(delta.Upserts, delta.Removals)
	if err != nil {
		return nil, err
	}
	if err := next.Check(delta.Digest); err != nil {
		return nil, err
	}
	next.Version = delta.To
	return next, nil
}

// WithChanges returns a changed copy at the same version. It checks no digest.
func (s *Snapshot) WithChanges(upserts []rawjson.Value, removals []Key) (*Snapshot, error) {
	next := &Snapshot{Version: s.Version, Digest: s.Digest, flags: maps.Clone(s.flags), others: maps.Clone(s.others), lastID: s.lastID}
	named := slices.Clone(removals)
	for _, key := range removals {
		next.remove(key)
	}
	for _, upsert := range upserts {
		compiled, err := s.compileUpsert(upsert)
		if err != nil {
			return nil, err
		}
		named = append(named, compiled.key)
		next.put(compiled)
	}
	if slices.SortFunc(named, compareKeys); len(slices.Compact(named)) != len(named) {
		return nil, errors.New("a state occurs twice")
	}
	next.linkAll()
	return next, nil
}

// WithVersion returns the same states at another version.
func (s *Snapshot) WithVersion(version uint64) *Snapshot {
	next := *s
	next.Version = version
	return &next
}

// Flag returns nil for an unknown flag.
func (s *Snapshot) Flag(key string) *Node { return s.flags[key] }

// EachFlag visits the flags in no particular order.
func (s *Snapshot) EachFlag(visit func(*Node)) {
	for _, n := range s.flags {
		visit(n)
	}
}

// HasSubstitutes reports whether a flag is a substitute, which stored caches and bootstrap data can hold.
func (s *Snapshot) HasSubstitutes() bool {
	return slices.ContainsFunc(s.nodes(), func(n *Node) bool { return n.isSubstitute })
}

// Sources returns the states as JSON, sorted by key.
func (s *Snapshot) Sources() []rawjson.Value {
	nodes := s.nodes()
	slices.SortFunc(nodes, func(a, b *Node) int { return compareKeys(a.key, b.key) })
	sources := make([]rawjson.Value, len(nodes))
	for i, n := range nodes {
		sources[i] = n.json()
	}
	return sources
}

// ChangedSince returns the flags, sorted, that may evaluate differently than in before, which may be nil.
func (s *Snapshot) ChangedSince(before *Snapshot) (flags []string) {
	if before == nil {
		before = &Snapshot{}
	}
	if s.Digest == before.Digest && slices.Equal(s.Blocked, before.Blocked) {
		return nil
	}
	for key, n := range s.flags {
		if old := before.flags[key]; old == nil || old.fingerprint != n.fingerprint || old.isBlocked != n.isBlocked {
			flags = append(flags, key)
		}
	}
	for key := range before.flags {
		if s.flags[key] == nil {
			flags = append(flags, key)
		}
	}
	slices.Sort(flags)
	return flags
}

// FlagsNaming returns the flags that have a text in their state, or in one that they use.
func (s *Snapshot) FlagsNaming(text string) (flags []string) {
	known := map[*Node]bool{nil: false}
	var names func(*Node) bool
	names = func(n *Node) bool {
		if _, isVisited := known[n]; !isVisited {
			known[n] = false // This ends a cycle.
			known[n] = strings.Contains(string(n.json()), text) || slices.ContainsFunc(n.links, names)
		}
		return known[n]
	}
	for key, n := range s.flags {
		if names(n) {
			flags = append(flags, key)
		}
	}
	return flags
}

func compareKeys(a, b Key) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
}

func (s *Snapshot) node(key Key) *Node {
	if key.Kind == KindFlag {
		return s.flags[key.Name]
	}
	return s.others[key]
}

func (s *Snapshot) nodes() []*Node {
	nodes := make([]*Node, 0, len(s.flags)+len(s.others))
	for _, n := range s.flags {
		nodes = append(nodes, n)
	}
	for _, n := range s.others {
		nodes = append(nodes, n)
	}
	return nodes
}

func (s *Snapshot) set(n *Node) {
	if n.key.Kind == KindFlag {
		s.flags[n.key.Name] = n
	} else {
		s.others[n.key] = n
	}
}

func (s *Snapshot) put(compiled *state) {
	// Deleting first also releases the map's key, which points into the old state's source.
	s.remove(compiled.key)
	s.lastID++
	n := &Node{state: compiled, id: s.lastID}
	s.set(n)
	s.Digest = s.Digest.plus(n.hash)
}

func (s *Snapshot) remove(key Key) {
	old := s.node(key)
	if old == nil {
		return
	}
	s.Digest = s.Digest.minus(old.hash)
	if key.Kind == KindFlag {
		delete(s.flags, key.Name)
	} else {
		delete(s.others, key)
	}
}

// linkAll links the new nodes, and copies of all that have references. The others are shared between snapshots.
func (s *Snapshot) linkAll() {
	nodes := s.nodes()
	for i, n := range nodes {
		if n.progress == linked && len(n.uses) > 0 {
			nodes[i] = &Node{state: n.state, id: n.id}
			s.set(nodes[i])
		}
	}
	for _, n := range nodes {
		s.link(n)
		if n.isBlocked && n.key.Kind == KindFlag {
			s.Blocked = append(s.Blocked, n.key.Name)
		}
	}
	if len(s.Blocked) > 0 {
		slices.Sort(s.Blocked)
		s.Unreadable = s.flags[s.Blocked[0]].cause(map[*Node]bool{})
	}
}

// cause describes an unreadable state that blocks n.
func (n *Node) cause(seen map[*Node]bool) string {
	if n.unreadable != nil {
		return fmt.Sprintf("%s: %v", n.key, n.unreadable)
	}
	seen[n] = true
	for _, used := range n.links {
		if used != nil && used.isBlocked && !seen[used] {
			if cause := used.cause(seen); cause != "" {
				return cause
			}
		}
	}
	return ""
}

package eval

import "pennon/internal/usage"

const (
	depthMax   = 20
	closureMax = 4096
)

// Node is a state within one snapshot, with what follows from the states that it uses.
type Node struct {
	*state
	links []*Node // by position in uses; nil for a missing state
	// ConfigVersion is the version at which the state, or one that it uses, last changed.
	ConfigVersion uint64
	// fingerprint covers the hashes of the same states.
	fingerprint uint64
	visits      uint32 // states entered by an evaluation without a memo, up to a little over closureMax
	id          uint32 // unique among the nodes of a snapshot, and never 0
	depth       uint8
	isSound     bool // false if its dependencies have a cycle or exceed the limits
	isBlocked   bool // whether it needs an unreadable state
	progress    linkProgress
}

type linkProgress uint8

const (
	unlinked linkProgress = iota
	linking
	linked
)

// Name returns the flag's key.
func (n *Node) Name() string { return n.key.Name }

// IsArchived reports whether the flag is archived.
func (n *Node) IsArchived() bool { return n.archived }

// IsEnabled reports whether the flag is found and its policy is enabled.
func (n *Node) IsEnabled() bool { return !n.isInactive && !n.isBlocked }

// DefaultIfStale reports whether the flag says "on_stale": "default".
func (n *Node) DefaultIfStale() bool { return n.defaultIfStale }

// Variants returns the flag's variants, sorted by name. The caller must not change them.
func (n *Node) Variants() []Variant { return n.variants }

// Reads returns the counter of a variant, or with nil the one for reads that got no variant.
func (n *Node) Reads(variant *Variant) *usage.Counter {
	if variant == nil {
		return n.reads
	}
	return variant.reads
}

// link resolves the references of a node that no evaluation can see yet.
func (s *Snapshot) link(n *Node) {
	if n.progress != unlinked {
		return
	}
	n.progress = linking
	n.links = make([]*Node, len(n.uses))
	n.ConfigVersion, n.fingerprint, n.visits = n.changedAt, n.hash.low, 1
	n.isBlocked = n.unreadable != nil && !n.isInactive
	isFinite := true
	for i, key := range n.uses {
		used := s.node(key)
		if used == nil {
			n.depth = max(n.depth, 1)
			continue
		}
		s.link(used)
		n.links[i] = used
		n.isBlocked = n.isBlocked || used.isBlocked && !n.isInactive
		if used.progress == linking || used.depth >= depthMax {
			isFinite = false
			continue
		}
		n.depth = max(n.depth, used.depth+1)
		n.visits = min(n.visits+used.visits, closureMax+1)
		n.ConfigVersion = max(n.ConfigVersion, used.ConfigVersion)
		n.fingerprint = mix(n.fingerprint, used.fingerprint)
	}
	if !isFinite {
		n.depth, n.ConfigVersion, n.fingerprint = depthMax+1, n.changedAt, n.hash.low
	}
	n.isSound = isFinite && (n.visits <= closureMax || n.addClosure(map[*Node]bool{}))
	n.progress = linked
}

// addClosure reports whether the states that n uses, directly or not, are within the limit.
func (n *Node) addClosure(seen map[*Node]bool) bool {
	for _, used := range n.links {
		if used != nil && !seen[used] {
			if seen[used] = true; len(seen) > closureMax || !used.addClosure(seen) {
				return false
			}
		}
	}
	return true
}

// mix combines two hashes with the finalizer of splitmix64.
func mix(hash, part uint64) uint64 {
	hash = (hash + 0x9e3779b97f4a7c15) ^ part
	hash = (hash ^ hash>>30) * 0xbf58476d1ce4e5b9
	hash = (hash ^ hash>>27) * 0x94d049bb133111eb
	return hash ^ hash>>31
}

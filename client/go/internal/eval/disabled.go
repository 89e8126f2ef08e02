package eval

// policyState is what a kill switch changes.
type policyState uint8

const (
	policyAbsent policyState = iota // the flag is unknown, archived or blocked
	policyDisabled
	policyEnabled
)

func (s *Snapshot) policyState(flag string) policyState {
	switch n := s.flags[flag]; {
	case n == nil, n.archived, n.isBlocked:
		return policyAbsent
	case n.isInactive:
		return policyDisabled
	}
	return policyEnabled
}

// IsDisabledSince reports whether a flag, or one that it now needs as a prerequisite, was disabled after an earlier
// snapshot. A flag that was archived or deleted counts too. Otherwise, cleaning up after a kill switch would turn it on again.
func (s *Snapshot) IsDisabledSince(earlier *Snapshot, flag string) bool {
	if s.Digest == earlier.Digest {
		return false
	}
	// Flags can share prerequisites, so a walk without seen could take exponential time.
	seen := map[string]bool{}
	waiting := []string{flag}
	for i := 0; i < len(waiting); i++ {
		before, now := earlier.policyState(waiting[i]), s.policyState(waiting[i])
		if before == policyDisabled || before == policyAbsent && now == policyAbsent {
			continue
		}
		if now != policyEnabled {
			return true
		}
		n := s.flags[waiting[i]]
		for _, p := range n.prerequisites {
			if name := n.uses[p.flag].Name; !seen[name] {
				seen[name] = true
				waiting = append(waiting, name)
			}
		}
	}
	return false
}

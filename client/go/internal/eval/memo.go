package eval

// unmemoizedVisitsMax is the most states that an evaluation may enter without a memo. Shared dependencies would
// otherwise take exponential time.
const unmemoizedVisitsMax = 64

// memo holds the outcomes of states during one evaluation. It has room for twice the states that a flag can use, and
// a nil memo remembers nothing.
type memo [2 * closureMax]struct {
	id      uint32
	outcome uint32
}

func (m *memo) cell(n *Node) uint32 {
	at := n.id * 0x9e3779b1 >> 16 % uint32(len(m))
	for m[at].id != 0 && m[at].id != n.id {
		at = (at + 1) % uint32(len(m))
	}
	return at
}

func (m *memo) recall(n *Node) (outcome uint32, ok bool) {
	if m == nil {
		return 0, false
	}
	cell := m[m.cell(n)]
	return cell.outcome, cell.id != 0
}

func (m *memo) remember(n *Node, outcome uint32) {
	if m != nil {
		cell := &m[m.cell(n)]
		cell.id, cell.outcome = n.id, outcome
	}
}

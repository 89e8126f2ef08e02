package pennon

import (
	"pennon/internal/eval"
	"pennon/internal/session"
)

// Pin returns flags that stay at the current version, so that one request sees consistent results. Make a new pin for
// each request.
//
// Past the staleness bound, a pin logs a warning and follows kill switches: if a flag or one of its prerequisites was
// disabled since, it returns what the client returns for that flag. No other change reaches it.
func (c *Client) Pin() *Flags {
	pinned := c.Flags
	pinned.isPin = true
	pinned.pinned = c.load()
	return &pinned
}

// isOutdatedPin reports whether the client has received anything since the pin. Until then, a pin reads as its client
// does, and needs no clock.
func (f *Flags) isOutdatedPin(held *session.Held) bool {
	return f.isPin && held != f.shared.Held.Load()
}

// currentIfStalePin returns the client's snapshot if this is an outdated pin past the staleness bound, and otherwise
// nil. It warns unless the client is stale too, which has its own warning.
func (f *Flags) currentIfStalePin(held *session.Held) *session.Held {
	if !f.isOutdatedPin(held) {
		return nil
	}
	now := nowAtLatest()
	if held != nil && held.IsFresh(now) {
		return nil
	}
	current := f.shared.Held.Load()
	if current != nil && current.IsFresh(now) {
		f.shared.WarnOfStalePin()
	}
	return current
}

// sourceOf returns the snapshot from which a pin reads a flag.
func (f *Flags) sourceOf(flag string, pinned *session.Held) *session.Held {
	if current := f.currentIfStalePin(pinned); isDisabledSince(pinned, current, flag) {
		return current
	}
	return pinned
}

// followKillSwitch is sourceOf for a read of all flags. It also returns the flag in that snapshot, or nil.
func followKillSwitch(held, current *session.Held, node *eval.Node) (*session.Held, *eval.Node) {
	if isDisabledSince(held, current, node.Name()) {
		return current, current.Flag(node.Name())
	}
	return held, node
}

// isDisabledSince takes nil for a missing snapshot.
func isDisabledSince(pinned, current *session.Held, flag string) bool {
	if current == nil {
		return false
	}
	if pinned == nil {
		return current.IsDisabledSince(&eval.Snapshot{}, flag)
	}
	return current.IsDisabledSince(pinned.Snapshot, flag)
}

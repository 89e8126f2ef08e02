package live

// MarkClosed makes the next stale read warn. The goroutine that reports stale flags ends with the client.
func (s *Shared) MarkClosed() {
	s.isClosed.Store(true)
	s.ChecksAge.Store(true)
}

// WarnIfClosed is for a read that is stale or has no snapshot. It logs once.
func (s *Shared) WarnIfClosed() {
	// The loads come first, so that stale reads write to no shared memory.
	if s.isClosed.Load() && !s.isCloseLogged.Load() && !s.isCloseLogged.Swap(true) {
		s.Logger.Warn("flags are stale: the client was closed and gets no updates; close it only after its last read")
	}
}

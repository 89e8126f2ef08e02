package live

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"pennon/internal/cache"
	"pennon/internal/session"
)

// diskTimeMax is how long a disk that hangs can delay closing a client.
const diskTimeMax = 5 * time.Second

// saver writes the cache in the background, and reports its problems.
type saver struct {
	logger  *slog.Logger
	file    *cache.File // nil if nothing is cached
	writing sync.Mutex
	problem atomic.Pointer[error]
}

func (s *saver) open(path string, identity cache.Identity) *session.Stored {
	file, stored, err := cache.Open(path, identity)
	s.file = file
	s.report(err)
	return stored
}

func (s *saver) warning() error {
	if problem := s.problem.Load(); problem != nil {
		return *problem
	}
	return nil
}

func (s *saver) report(err error) {
	if before := s.warning(); err != nil && (before == nil || withoutDigits(before) != withoutDigits(err)) {
		s.logger.Warn("problem with the flag cache", "error", err)
	}
	s.problem.Store(&err)
}

// begin starts a write. The session asks for one at a time.
func (s *saver) begin(held *session.Held, done func(ok bool)) {
	s.writing.Lock()
	go func() {
		err := s.file.Save(held)
		s.report(err)
		s.writing.Unlock()
		done(err == nil)
	}()
}

// close writes the last snapshot if the file lacks it.
func (s *saver) close(held *session.Held) {
	if s.file == nil {
		return
	}
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		s.writing.Lock()
		defer s.writing.Unlock()
		if s.file.IsBehind(held) {
			s.report(s.file.Save(held))
		}
		s.file.Close()
	}()
	select {
	case <-closed:
	case <-time.After(diskTimeMax):
		s.logger.Warn("problem with the flag cache", "error", "the last write is taking too long")
	}
}

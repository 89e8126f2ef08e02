package live

import (
	"slices"
	"strings"
	"sync"

	"pennon/internal/eval"
)

const readsMax = 10_000

// Read is a read of one flag.
type Read struct {
	Flag       string
	SubjectKey string
	Attributes map[string]any
}

// ReadLog lists the latest reads of a test client.
type ReadLog struct {
	mu    sync.Mutex
	reads []Read
}

// Add copies its arguments. If it kept them, they would escape to the heap in production too.
func (l *ReadLog) Add(flag string, subject eval.Subject) {
	read := Read{Flag: strings.Clone(flag), SubjectKey: strings.Clone(subject.Key), Attributes: subject.CopyAttributes()}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.reads) == readsMax {
		l.reads = l.reads[1:]
	}
	l.reads = append(l.reads, read)
}

// All returns the reads, oldest first.
func (l *ReadLog) All() []Read {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.reads)
}

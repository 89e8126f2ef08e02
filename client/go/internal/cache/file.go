package cache

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"pennon/internal/session"
	"pennon/internal/textfile"
)

// File is a cache that several processes may read. Only the one that holds FILE.lock writes it, so that its version
// never goes back. Calls must not overlap.
type File struct {
	path     string
	identity Identity
	lock     io.Closer
	version  uint64 // what the file is known to have
}

// Open reads the cache. The file is nil if it must be left alone, and the snapshot is nil if there is none to use.
// An error is a warning: the client works without a cache.
func Open(path string, identity Identity) (*File, *session.Stored, error) {
	f := &File{path: path, identity: identity}
	lockErr := f.tryLock()
	stored, err := f.read()
	switch {
	case err == nil:
		return f, stored, lockErr
	case errors.Is(err, ErrDamaged):
		return f, nil, err
	}
	f.Close()
	return nil, nil, err
}

func (f *File) tryLock() (err error) {
	f.lock, err = lockFile(f.path + ".lock")
	if errors.Is(err, ErrInUse) {
		return fmt.Errorf("%w: another client writes %s", err, f.path)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotWritten, err)
	}
	f.removeLeftovers()
	return nil
}

// removeLeftovers deletes the temporary files of writers that were killed. A failure costs only disk space.
func (f *File) removeLeftovers() {
	directory := filepath.Dir(f.path)
	entries, _ := os.ReadDir(directory)
	for _, entry := range entries {
		rest, isOurs := strings.CutPrefix(entry.Name(), filepath.Base(f.path)+".")
		if isOurs && strings.TrimLeft(rest, "0123456789") == ".tmp" {
			_ = os.Remove(filepath.Join(directory, entry.Name()))
		}
	}
}

func (f *File) read() (*session.Stored, error) {
	info, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%w: %s is not a regular file", ErrUnreadable, f.path)
	}
	data, err := textfile.ReadBytes(f.path, sizeMax)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	stored, err := Decode(data, f.identity)
	if err != nil {
		return nil, fmt.Errorf("%w (%s)", err, f.path)
	}
	f.version = stored.Snapshot.Version
	return stored, nil
}

// IsBehind reports whether the file lacks a version that a node sent.
func (f *File) IsBehind(held *session.Held) bool {
	return held != nil && held.ClusterID != "" && held.Version > f.version
}

// Save replaces the file atomically. It takes over from a writer that has gone.
func (f *File) Save(held *session.Held) error {
	if f.lock == nil {
		if err := f.tryLock(); err != nil {
			return err
		}
		if _, err := f.read(); err != nil && !errors.Is(err, ErrDamaged) {
			f.Close()
			return err
		}
	}
	if f.version > held.Version {
		return fmt.Errorf("%w: %s has the newer version %d", ErrNotWritten, f.path, f.version)
	}
	if err := f.replace(Encode(held, f.identity, time.Now())); err != nil {
		return fmt.Errorf("%w: %w", ErrNotWritten, err)
	}
	f.version = held.Version
	return nil
}

func (f *File) replace(data []byte) error {
	if len(data) > sizeMax {
		return fmt.Errorf("the snapshot is larger than %d bytes", sizeMax)
	}
	temporary, err := os.CreateTemp(filepath.Dir(f.path), filepath.Base(f.path)+".*.tmp")
	if err != nil {
		return err
	}
	_, err = temporary.Write(data)
	if err = errors.Join(err, temporary.Sync(), temporary.Close()); err == nil {
		err = os.Rename(temporary.Name(), f.path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temporary.Name()))
	}
	return syncDirectory(filepath.Dir(f.path))
}

// Close releases the lock.
func (f *File) Close() {
	if f.lock != nil {
		f.lock.Close()
		f.lock = nil
	}
}

// Package cache stores a snapshot in a file. The Java client uses the same format:
//
//	pennon-json-cache 1 SHA-256 of the rest in hexadecimal
//	{"environment", "application", "cluster_id", "staleness_bound_ms", "written_ms", "version", "digest", "states"}
package cache

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"pennon/internal/eval"
	"pennon/internal/rawjson"
	"pennon/internal/session"
	"pennon/internal/textfile"
	"pennon/internal/wire"
)

const (
	magic = "pennon-json-cache "
	// binaryMagic starts the caches of the Rust, Python and JavaScript clients.
	binaryMagic = "PNCACHE\n"
	format      = 1
	sizeMax     = wire.MessageLenMax

	// bootstrapBound applies to bootstrap data until a node gives the environment's.
	bootstrapBound = 10 * time.Second
)

// The faults of a cache. Only a damaged file is replaced.
var (
	ErrDamaged          = errors.New("damaged")
	ErrOtherFormat      = errors.New("other-format")
	ErrNewerFormat      = errors.New("newer-format")
	ErrOtherEnvironment = errors.New("other-environment")
	ErrOtherApplication = errors.New("other-application")
	ErrUnreadable       = errors.New("unreadable")
	ErrInUse            = errors.New("in-use")
	ErrNotWritten       = errors.New("not-written")
)

// Identity is what a cache must be for.
type Identity struct {
	Environment string
	Application string // empty for all flags
}

// Encode writes a snapshot whose cluster is known.
func Encode(held *session.Held, identity Identity, written time.Time) []byte {
	application := rawjson.Value("null")
	if identity.Application != "" {
		application = rawjson.Quote(identity.Application)
	}
	body := fmt.Appendf(nil,
		`{"environment":%s,"application":%s,"cluster_id":%s,"staleness_bound_ms":%d,"written_ms":%d,"version":%d,"digest":"%s","states":%s}`,
		rawjson.Quote(identity.Environment), application, rawjson.Quote(held.ClusterID), held.EnvironmentBound.Milliseconds(),
		max(written.UnixMilli(), 0), held.Version, held.Digest, rawjson.Array(held.Sources()))
	return append(fmt.Appendf(nil, "%s%d %x\n", magic, format, sha256.Sum256(body)), body...)
}

// Decode reads what Encode wrote for this identity.
func Decode(data []byte, identity Identity) (*session.Stored, error) {
	body, err := checkedBody(data)
	if err != nil {
		return nil, err
	}
	value, err := rawjson.Parse(body)
	r := rawjson.Reader{Err: err}
	fields := r.Object(rawjson.Field{Name: "cache", Value: value})
	found := Identity{Environment: r.Text(fields.Take("environment"))}
	if application := fields.Take("application"); application.Value != "null" {
		found.Application = r.Text(application)
	}
	stored := &session.Stored{
		ClusterID: strings.Clone(r.Text(fields.Take("cluster_id"))),
		Bound:     wire.Millis(r.Uint(fields.Take("staleness_bound_ms"), math.MaxUint64)),
	}
	version, digest, states := r.Version(fields.Take("version")), eval.ReadDigest(&r, fields.Take("digest")), r.Items(fields.Take("states"))
	switch {
	case r.Err != nil:
		return nil, fmt.Errorf("%w: %w", ErrDamaged, r.Err)
	case found.Environment != identity.Environment:
		return nil, fmt.Errorf("%w: the cache is for %.256q, not %q", ErrOtherEnvironment, found.Environment, identity.Environment)
	case found.Application != identity.Application:
		return nil, fmt.Errorf("%w: the cache is for application %.256q, not %q", ErrOtherApplication, found.Application, identity.Application)
	}
	if stored.Snapshot, err = load(version, states, digest); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return stored, nil
}

func checkedBody(data []byte) ([]byte, error) {
	if bytes.HasPrefix(data, []byte(binaryMagic)) {
		return nil, fmt.Errorf("%w: a Rust, Python or JavaScript client wrote it", ErrOtherFormat)
	}
	text, _ := textfile.Decode(data) // An invalid text is empty, and so fails the next check.
	header, body, _ := bytes.Cut(text, []byte("\n"))
	header, isCache := bytes.CutPrefix(bytes.TrimSpace(header), []byte(magic))
	digits, checksum, _ := strings.Cut(string(header), " ")
	number, err := strconv.ParseUint(digits, 10, 32)
	isIntact := func(body []byte) bool { return checksum == fmt.Sprintf("%x", sha256.Sum256(body)) }
	switch {
	case !isCache || err != nil || number == 0:
		return nil, fmt.Errorf("%w: not a cache file", ErrDamaged)
	case !isIntact(body) && !isIntact(bytes.TrimSpace(body)):
		return nil, fmt.Errorf("%w: checksum mismatch", ErrDamaged)
	case number > format:
		return nil, fmt.Errorf("%w: the file has format %d, and this release reads up to %d", ErrNewerFormat, number, format)
	}
	return body, nil
}

// Bootstrap reads a cache file or the body of GET …/snapshot.
func Bootstrap(data []byte, identity Identity) (*session.Stored, error) {
	text, err := textfile.Decode(data)
	if bytes.HasPrefix(data, []byte(binaryMagic)) || bytes.HasPrefix(text, []byte(magic)) {
		return Decode(data, identity)
	}
	if err != nil {
		return nil, err
	}
	m, err := wire.DecodeSnapshot(text, identity.Environment)
	if err != nil {
		return nil, err
	}
	if m.Name != wire.Snapshot {
		return nil, errors.New("expected a full snapshot, found the response to a request with `since`")
	}
	snapshot, err := load(m.Version, m.States, m.Digest)
	return &session.Stored{Snapshot: snapshot, Bound: bootstrapBound}, err
}

func load(version uint64, states []rawjson.Value, digest eval.Digest) (*eval.Snapshot, error) {
	snapshot, err := eval.Load(version, states)
	if err != nil {
		return nil, err
	}
	return snapshot, snapshot.Check(digest)
}

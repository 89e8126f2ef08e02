package cache

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pennon/internal/kit"
	"pennon/internal/session"
)

var production = Identity{Environment: "production"}

func sample(t *testing.T) []byte { return kit.Read(t, "../../testdata/cache-format-1") }

func heldAt(t *testing.T, version uint64) *session.Held {
	stored, err := Decode(sample(t), production)
	if err != nil {
		t.Fatal(err)
	}
	return &session.Held{Snapshot: stored.Snapshot.WithVersion(version), ClusterID: stored.ClusterID, EnvironmentBound: stored.Bound}
}

func open(t *testing.T, path string, want error) (*File, *session.Stored) {
	t.Helper()
	file, stored, err := Open(path, production)
	if file != nil {
		t.Cleanup(file.Close)
	}
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
	return file, stored
}

func save(t *testing.T, file *File, version uint64, want error) {
	t.Helper()
	if err := file.Save(heldAt(t, version)); !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func TestFormat1IsFrozen(t *testing.T) {
	if got := Encode(heldAt(t, 1000), production, time.UnixMilli(1_800_000_000_000)); !bytes.Equal(got, sample(t)) {
		t.Fatalf("got %s", got)
	}
}

func TestEveryTruncationAndChangedByteIsDetected(t *testing.T) {
	data := sample(t)
	for i := range data {
		changed := bytes.Clone(data)
		changed[i] ^= 0x01
		for _, input := range [][]byte{data[:i], changed} {
			if _, err := Decode(input, production); !errors.Is(err, ErrDamaged) {
				t.Fatalf("byte %d: %v", i, err)
			}
		}
	}
}

func TestBootstrapReadsFilesAsEditorsSaveThem(t *testing.T) {
	for _, data := range [][]byte{sample(t), kit.Read(t, kit.Path("client/conformance/catalogue/order.json"))} {
		saved := "\ufeff" + string(bytes.ReplaceAll(data, []byte("\n"), []byte("\r\n"))) + "\r\n"
		if stored, err := Bootstrap([]byte(saved), production); err != nil || stored.Snapshot.Version != 1000 {
			t.Fatalf("got %+v, %v", stored, err)
		}
	}
}

func TestOnlyADamagedFileIsReplaced(t *testing.T) {
	for fault, data := range map[error][]byte{
		ErrDamaged:          []byte("not a cache"),
		ErrOtherFormat:      []byte(binaryMagic + "\x01\x00"),
		ErrNewerFormat:      bytes.Replace(sample(t), []byte(" 1 "), []byte(" 2 "), 1),
		ErrOtherEnvironment: Encode(heldAt(t, 1), Identity{Environment: "staging"}, time.Now()),
		ErrOtherApplication: Encode(heldAt(t, 1), Identity{"production", "shop"}, time.Now()),
	} {
		path := filepath.Join(t.TempDir(), "cache")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		if file, stored := open(t, path, fault); stored != nil || (file != nil) != (fault == ErrDamaged) {
			t.Errorf("%v: got %v, %v", fault, file, stored)
		}
	}
}

func TestASecondClientReadsAndTakesOverWithoutGoingBack(t *testing.T) {
	path := filepath.Join(t.TempDir(), "cache")
	first, _ := open(t, path, nil)
	save(t, first, 5, nil)
	second, stored := open(t, path, ErrInUse)
	if stored.Snapshot.Version != 5 {
		t.Fatalf("read version %d", stored.Snapshot.Version)
	}
	save(t, second, 6, ErrInUse)
	save(t, first, 7, nil)
	first.Close()

	leftover := path + ".123.tmp"
	if err := os.WriteFile(leftover, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	save(t, second, 6, ErrNotWritten)
	save(t, second, 8, nil)
	if _, stored := open(t, path, ErrInUse); stored.Snapshot.Version != 8 {
		t.Fatalf("read version %d", stored.Snapshot.Version)
	}
	if _, err := os.Stat(leftover); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("the leftover: %v", err)
	}
}

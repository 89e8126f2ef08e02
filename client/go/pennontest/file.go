package pennontest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"pennon"
	"pennon/internal/cache"
	"pennon/internal/eval"
	"pennon/internal/rawjson"
	"pennon/internal/textfile"
	"pennon/internal/wire"
)

// FromFile is like New, with the flags and rules of a snapshot file of any environment. The file is what
// [pennon.Config.Bootstrap] takes. A file that this client cannot read in full fails the test.
func FromFile(t testing.TB, path string) *Client {
	t.Helper()
	return FromFileWithPolicy(t, path, pennon.ServeLastGood)
}

// FromFileWithPolicy is like FromFile, with another stale policy.
func FromFileWithPolicy(t testing.TB, path string, policy pennon.StalePolicy) *Client {
	t.Helper()
	snapshot, err := readSnapshot(path)
	if err != nil {
		t.Fatalf("pennontest: cannot load the snapshot file %s: %v", path, err)
		return nil
	}
	return newClient(t, snapshot, nil, policy)
}

func readSnapshot(path string) (*eval.Snapshot, error) {
	data, err := textfile.ReadBytes(path, wire.MessageLenMax)
	if err != nil {
		return nil, err
	}
	if len(bytes.TrimSpace(data)) == 0 {
		return nil, errors.New("it is empty")
	}
	stored, err := cache.BootstrapAny(data)
	if err != nil {
		return nil, err
	}
	// Such flags would return their defaults, so a test could pass without running their rules.
	if blocked := stored.Snapshot.Blocked; len(blocked) > 0 {
		return nil, fmt.Errorf("cannot read the rules of %.500s (%s); fetch the file with the header Pennon-Encodings: tables, or upgrade this client",
			strings.Join(blocked, ", "), stored.Snapshot.Unreadable)
	}
	if stored.Snapshot.HasSubstitutes() {
		return nil, errors.New("it has simplified flags; fetch the file with the header Pennon-State-Format: 3")
	}
	return stored.Snapshot, nil
}

// variantName returns the name that a value has in a flag of the file, which may be nil. Prerequisites name variants, so
// under another name the flags that need this one would not follow it.
func variantName(flag *eval.Node, value any, otherwise string) string {
	encoded, err := json.Marshal(value)
	if flag == nil || err != nil { // The caller reports a value that cannot be encoded.
		return otherwise
	}
	for _, variant := range flag.Variants() {
		if isSameJSON(string(variant.JSON), string(encoded)) {
			return variant.Name
		}
	}
	return otherwise
}

func isSameJSON(one, other string) bool {
	var first, second any
	return rawjson.Unmarshal(one, &first) == nil && rawjson.Unmarshal(other, &second) == nil && reflect.DeepEqual(first, second)
}

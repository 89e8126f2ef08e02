// Package kit gives tests the files of the conformance kit.
package kit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

// Path resolves a path within the Pennon checkout. Set PENNON_CHECKOUT to test a copy of this module.
func Path(path string) string {
	_, source, _, _ := runtime.Caller(0)
	return filepath.Join(cmp.Or(os.Getenv("PENNON_CHECKOUT"), filepath.Join(source, "../../../../..")), path)
}

// Glob fails the test if no file matches.
func Glob(t testing.TB, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(Path(pattern))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no file matches %s", Path(pattern))
	}
	return paths
}

// Read fails the test if the file cannot be read.
func Read(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// Decode reads JSON with exact numbers.
func Decode[T any](t testing.TB, data []byte) (value T) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		t.Fatalf("%v in %.200s", err, data)
	}
	return value
}

// Load reads a JSON file of client/conformance.
func Load[T any](t testing.TB, name string) T {
	t.Helper()
	return Decode[T](t, Read(t, Path("client/conformance/"+name)))
}

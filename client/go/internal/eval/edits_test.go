package eval

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pennon/internal/kit"
	"pennon/internal/rawjson"
)

// withSortedLists makes lists of strings comparable as sets.
func withSortedLists(value any) any {
	switch typed := value.(type) {
	case map[string]any:
		for _, field := range typed {
			withSortedLists(field)
		}
	case []any:
		for _, item := range typed {
			withSortedLists(item)
		}
		slices.SortStableFunc(typed, func(a, b any) int {
			x, _ := a.(string)
			y, _ := b.(string)
			return strings.Compare(x, y)
		})
	}
	return value
}

func TestEditVectors(t *testing.T) {
	cases := kit.Load[struct {
		Cases []struct {
			Why          string
			Base, Upsert json.RawMessage
			Result       any
		}
	}](t, "edits.json").Cases
	if len(cases) == 0 {
		t.Fatal("no cases")
	}
	for _, one := range cases {
		before, err := Load(1, []rawjson.Value{rawjson.Value(one.Base)})
		if err != nil {
			t.Fatal(err)
		}
		upsert := rawjson.Value(one.Upsert)
		hash := ReadDigest(&rawjson.Reader{}, rawjson.Field{Value: upsert.Get("hash")})
		var got any
		after, err := before.Apply(&Delta{From: 1, To: 2, Upserts: []rawjson.Value{upsert}, Digest: hash})
		if err == nil {
			got = kit.Decode[any](t, []byte(after.Sources()[0]))
		}
		// A case about another key would fail on the digest alone.
		if _, editErr := before.compileUpsert(upsert); (editErr == nil) != (err == nil) || !reflect.DeepEqual(withSortedLists(got), withSortedLists(one.Result)) {
			t.Errorf("%s: got %v, %v", one.Why, got, err)
		}
	}
}

// The expected values are from the reference implementation, for bytes i%251.
func TestXXH3(t *testing.T) {
	for length, want := range map[int]string{
		0:    "99aa06d3014798d86001c324468d497f",
		1025: "2882ebca04ec915ce95c42288f28186e",
		1088: "295519bc52981c5c1a848d807034c403",
		2048: "a5141efedfefc1af25339063db861586",
		2049: "39a54bc93f74921b6c9600c0e506e2ae",
		5000: "b92ec02c39d33ce7b418500fc42320ee",
	} {
		input := make([]byte, length)
		for i := range input {
			input[i] = byte(i % 251)
		}
		if got := fmt.Sprint(xxh3(string(input))); got != want {
			t.Errorf("%d bytes: got %s, want %s", length, got, want)
		}
	}
}

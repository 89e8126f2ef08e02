package events

import (
	"encoding/json"
	"testing"
)

func TestTheCodeOfARejectionTakesPrecedenceOverItsWording(t *testing.T) {
	for body, want := range map[string]string{
		`{"code": "future-time", "detail": "reworded"}`:      codeFutureTime,
		`{"code": "unknown-field", "detail": "reworded"}`:    codeUnknownField,
		`{"code": "added-later", "detail": "unknown field"}`: "added-later",
		`{"detail": "at is in the future; check the clock"}`: codeFutureTime,
		`{"detail": "unknown field: only /events takes it"}`: codeUnknownField,
	} {
		var found result
		if err := json.Unmarshal([]byte(body), &found); err != nil {
			t.Fatal(err)
		}
		if got := found.rejectionCode(); got != want {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
	}
}

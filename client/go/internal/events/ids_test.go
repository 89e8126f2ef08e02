package events

import (
	"bytes"
	"crypto/rand"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"pennon/internal/kit"
)

func TestTextIDsOfTheConformanceKit(t *testing.T) {
	file := kit.Load[struct {
		Cases []struct {
			Why, Sent string
			ID        any
		}
	}](t, "outcome-ids.json")
	if len(file.Cases) == 0 {
		t.Fatal("the kit has no cases")
	}
	for _, one := range file.Cases {
		// Only the OpenFeature provider takes numbers, and its tests run all cases.
		if id, isText := one.ID.(string); isText && id != "" && encodeID(id) != one.Sent {
			t.Errorf("%s: got %s, want %s", one.Why, encodeID(id), one.Sent)
		}
	}
}

// A memory image can be taken before the first batch, or while an unsent batch can still grow.
func TestGeneratedIDsUseRandomnessFromAfterTheirEvents(t *testing.T) {
	recorder := NewRecorder(10)
	uploader := NewUploader(recorder, 1, nil, slog.Default())
	system := rand.Reader
	defer func() { rand.Reader = system }()
	for _, random := range []byte{0xaa, 0xbb} {
		recorder.Track("signup", "ada", "", nil, nil)
		recorder.Track("signup", "bob", "", nil, nil)
		rand.Reader = bytes.NewReader(bytes.Repeat([]byte{random}, 16))
		uploader.fill()
	}
	var ids []string
	for _, event := range uploader.batch {
		ids = append(ids, event.ID)
	}
	first, second := strings.Repeat("a", 32), strings.Repeat("b", 32)
	if want := []string{first + "-1", first + "-2", second + "-1", second + "-2"}; !slices.Equal(ids, want) {
		t.Fatalf("got %v, want %v", ids, want)
	}
}

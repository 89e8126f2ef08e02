//go:build random

package pennon

import (
	"bufio"
	"encoding/json"
	"os"
	"slices"
	"testing"

	"pennon/internal/eval"
	"pennon/internal/events"
	"pennon/internal/kit"
)

type randomCase struct {
	States    []json.RawMessage
	Decisions []struct {
		decision
		NowMillis int64 `json:"now_ms"`
		Exposures []eval.Exposure
	}
}

// TestRandomCases compares with the Rust evaluator. client/conformance/README.md says how to make the file.
func TestRandomCases(t *testing.T) {
	file, err := os.Open(os.Getenv("PENNON_RANDOM_CASES"))
	if err != nil {
		t.Fatalf("set PENNON_RANDOM_CASES to the file of cases: %v", err)
	}
	defer file.Close()
	c, _ := offline(t)
	lines, count := bufio.NewScanner(file), 0
	for lines.Buffer(nil, 64<<20); lines.Scan(); {
		one := kit.Decode[randomCase](t, lines.Bytes())
		publish(t, c, 1, one.States...)
		for _, want := range one.Decisions {
			if len(want.Exposures) > 0 {
				c.shared.Recorder = events.NewRecorder(100) // It forgets what it has recorded.
			}
			c.shared.Env(c.held.Load()).NowMillis = func() int64 { return want.NowMillis }
			want.check(t, c)
			var recorded []eval.Exposure
			for event := c.shared.Recorder.Pop(); event != nil; event = c.shared.Recorder.Pop() {
				recorded = append(recorded, *event.Exposure)
			}
			if want.Subject.Key == "" {
				want.Exposures = nil // Clients record none without a key.
			}
			if got, want := sortedJSON(recorded), sortedJSON(want.Exposures); !slices.Equal(got, want) {
				t.Errorf("exposures: got %s, want %s", got, want)
			}
			if count++; t.Failed() {
				t.Fatalf("states: %s", encode(one.States))
			}
		}
	}
	if lines.Err() != nil || count == 0 {
		t.Fatalf("read %d decisions: %v", count, lines.Err())
	}
	t.Logf("%d decisions agree", count)
}

func sortedJSON(exposures []eval.Exposure) (texts []string) {
	for _, exposure := range exposures {
		texts = append(texts, string(encode(exposure)))
	}
	slices.Sort(texts)
	return texts
}

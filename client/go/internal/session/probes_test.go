package session

import (
	"slices"
	"testing"

	"pennon/internal/kit"
	"pennon/internal/wire"
)

// probeFile is described in client/conformance/README.md.
type probeFile struct {
	Responses []struct {
		Status     int
		HasVersion bool `json:"has_version"`
		Result     string
	}
	Cases []struct {
		Why              string
		Endpoints, First int
		Steps            []struct {
			At       uint64 `json:"at_ms"`
			Endpoint int
			Result   string
			Probes   []int
			Wake     uint64 `json:"wake_ms"`
			Chosen   *int
		}
	}
}

var probeResults = map[string]ProbeResult{"fresh": ProbeFresh, "stale": ProbeStale, "failed": ProbeFailed}

func TestProbeResponses(t *testing.T) {
	for _, response := range kit.Load[probeFile](t, "probes.json").Responses {
		if got := ProbeResultOf(response.Status, response.HasVersion); got != probeResults[response.Result] {
			t.Errorf("%+v: got %d", response, got)
		}
	}
}

func TestProbes(t *testing.T) {
	for _, one := range kit.Load[probeFile](t, "probes.json").Cases {
		t.Run(one.Why, func(t *testing.T) {
			p := NewProbes(one.Endpoints, one.First, 0)
			for _, step := range one.Steps {
				now := wire.Millis(step.At)
				if step.Result != "" {
					p.OnResult(step.Endpoint, probeResults[step.Result], now)
				}
				if step.Chosen != nil {
					if !p.AreDone(now) || p.Best() != *step.Chosen {
						t.Fatalf("at %d ms: %+v", step.At, p)
					}
				} else if p.AreDone(now) || !slices.Equal(p.Due(now), step.Probes) || p.WakeAt() != wire.Millis(step.Wake) {
					t.Fatalf("at %d ms: %+v", step.At, p)
				}
			}
		})
	}
}

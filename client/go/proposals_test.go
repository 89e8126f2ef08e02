package pennon

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pennon/internal/kit"
	"pennon/internal/review"
	"pennon/internal/usage"
)

type proposalsFile struct {
	Snapshot struct{ States []json.RawMessage }
	Sampling []struct{ Read, Weight uint64 }
	Cases    []struct {
		Why   string
		Steps []struct {
			Subject
			Proposal     json.RawMessage
			WaitMillis   int  `json:"wait_ms"`
			ReadAll      bool `json:"read_all"`
			Read, Served string
			Times        int
		}
		Counts json.RawMessage
	}
}

func sortedEntries(t *testing.T, list json.RawMessage) (entries []string) {
	for _, entry := range kit.Decode[[]object](t, list) {
		entries = append(entries, string(encode(entry)))
	}
	slices.Sort(entries)
	return entries
}

func TestProposalSampling(t *testing.T) {
	vectors := kit.Load[proposalsFile](t, "proposals.json").Sampling
	expect(t, len(vectors) > 0, true)
	for _, one := range vectors {
		expect(t, []uint64{one.Read, review.Weight(one.Read)}, []uint64{one.Read, one.Weight})
	}
}

func TestProposalCases(t *testing.T) {
	file := kit.Load[proposalsFile](t, "proposals.json")
	expect(t, len(file.Cases) > 0, true)
	for _, one := range file.Cases {
		t.Run(one.Why, func(t *testing.T) {
			c, _ := offline(t, file.Snapshot.States...)
			var now time.Duration
			for _, step := range one.Steps {
				switch {
				case step.Proposal != nil:
					expect(t, c.shared.Proposals.Receive(step.Proposal, c.snapshot(), now), nil)
				case step.ReadAll:
					c.AllFlags(step.Subject)
				case step.Read != "":
					for range cmp.Or(step.Times, 1) {
						d := c.Details(step.Read, step.Subject)
						if !d.Value.Exists() {
							d.Variant = ""
						}
						expect(t, d.Variant, step.Served)
					}
				default:
					now += time.Duration(step.WaitMillis) * time.Millisecond
					c.shared.Proposals.Expire(now)
				}
			}
			expect(t, sortedEntries(t, encode(c.shared.Proposals.TakeCounts())), sortedEntries(t, one.Counts))
			expect(t, c.Status().EventsRecorded, 0)
		})
	}
}

// canaryProposal turns "f" off, except on the host "canary".
func canaryProposal() object {
	state := flagState("f", 9, when(clause("$host", "in", "canary")))
	return object{"id": "p", "lease_ms": 30_000, "flags": []string{"f"}, "upserts": []any{state}, "removals": []any{}}
}

func TestAReportRestartsTheSamplingAndLeavesUsageAlone(t *testing.T) {
	c, _ := offline(t, flagState("f", 1, nil))
	expect(t, c.shared.Proposals.Receive(encode(canaryProposal()), c.snapshot(), 0), nil)
	for range 2 {
		for range 1000 {
			c.IsEnabled("f", ada)
		}
		expect(t, c.shared.Proposals.TakeCounts()[0].Reads, 1000)
	}
	counts, _ := goodbye(t, c, usage.NewPending())
	expect(t, counts, map[string]uint64{"f variant on": 2000})
}

func TestAProposalIsReportedOnceAndIgnoresLaterDeltas(t *testing.T) {
	c, node, _ := startScripted(t, Config{ClientID: "id", Host: "canary"})
	stream := node.next("stream")
	expect(t, strings.Contains(stream.Header.Get("Pennon-Encodings"), "proposals"), true)
	stream.serve(1, nil)
	stream.send("proposal", canaryProposal())
	stream.change(2, object{"enabled": false})
	await(t, c, 2)
	eventually(t, "the proposal", c.shared.Proposals.Any)
	for _, status := range []int{http.StatusTooManyRequests, http.StatusOK} {
		expect(t, c.IsEnabled("f", ada), false)
		report := node.next("usage")
		report.reply(status, nil)
		expect(t, report.Header.Get("Pennon-Host"), "canary")
		expect(t, string(report.body), `{"client":"id","flags":[],"proposals":[`+
			`{"id":"p","flag":"f","bulk":false,"result":"same","before":"on","after":"on","reads":1,"weight":1}]}`)
	}
	c.Close()
	expect(t, c.shared.Proposals.Any(), false)
}

func TestAnInvalidProposalKeepsTheStream(t *testing.T) {
	c, node, log := startScripted(t, Config{})
	stream := node.next("stream")
	stream.send("proposal", canaryProposal()) // There is no snapshot to compare it with.
	stream.serve(1, nil)
	stream.write("event: proposal\ndata: {?\n\n")
	stream.send("proposal", object{"id": "p", "lease_ms": 1000, "flags": []string{"f"}, "upserts": []int{1}, "removals": []any{}})
	stream.change(2, nil)
	await(t, c, 2)
	eventually(t, "the warnings", func() bool { return log.count("invalid proposal") == 2 })
	expect(t, c.shared.Proposals.Any(), false)
}

func TestLiveReviewCanBeDisabled(t *testing.T) {
	t.Setenv("PENNON_LIVE_REVIEW", "False")
	c, node, _ := startScripted(t, Config{DisableLiveReview: ConfigFromEnv().DisableLiveReview})
	stream := node.next("stream")
	expect(t, strings.Contains(stream.Header.Get("Pennon-Encodings"), "proposals"), false)
	stream.serve(1, nil)
	stream.send("proposal", canaryProposal())
	stream.change(2, nil)
	await(t, c, 2)
	time.Sleep(100 * time.Millisecond) // Proposals load in the background.
	expect(t, c.shared.Proposals.Any(), false)
}

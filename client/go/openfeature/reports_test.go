package pennonprovider_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/open-feature/go-sdk/openfeature"

	"pennon"
	"pennon/internal/kit"
	pennonprovider "pennon/openfeature"
	"pennon/pennontest"
)

type object = map[string]any

// received is what a client has posted. Read it after the client is closed.
type received struct {
	mu             sync.Mutex
	Events, Counts []object
}

// startKitNode serves the snapshot of usage.json.
func startKitNode(t *testing.T) (url string, all *received) {
	snapshot := kit.Load[struct{ Snapshot json.RawMessage }](t, "usage.json").Snapshot
	all = &received{}
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body received
		if json.NewDecoder(r.Body).Decode(&body) != nil {
			serveSnapshot(w, string(snapshot))
			return
		}
		all.mu.Lock()
		defer all.mu.Unlock()
		all.Events = append(all.Events, body.Events...)
		all.Counts = append(all.Counts, body.Counts...)
		var results []object
		for _, event := range body.Events {
			results = append(results, object{"id": event["id"], "outcome": "accepted"})
		}
		json.NewEncoder(w).Encode(object{"results": results})
	}))
	t.Cleanup(node.Close)
	return node.URL, all
}

// totals sums the counts by the JSON of their other fields.
func totals(t *testing.T, entries []object) map[string]int {
	sums := map[string]int{}
	for _, entry := range entries {
		count, _ := json.Marshal(entry["count"])
		delete(entry, "count")
		key, _ := json.Marshal(entry)
		sums[string(key)] += kit.Decode[int](t, count)
	}
	return sums
}

func TestDefaultsOfTheConformanceKit(t *testing.T) {
	cases := kit.Load[struct {
		Defaults []struct {
			Why   string
			Reads []struct {
				Flag, Getter, Key string
				Default           bool
				Times             int
			}
			Counts []object
		}
	}](t, "usage.json").Defaults
	expect(t, len(cases) > 0, true)
	for _, one := range cases {
		t.Run(one.Why, func(t *testing.T) {
			url, node := startKitNode(t)
			flags := startPolling(t, url)
			client, err := register(t, flags)
			expect(t, err, nil)
			for _, read := range one.Reads {
				subject := openfeature.NewEvaluationContext(read.Key, nil)
				for range read.Times {
					switch read.Getter {
					case "boolean", "enabled":
						client.Boolean(ctx, read.Flag, read.Default, subject)
					case "string":
						client.String(ctx, read.Flag, "", subject)
					case "integer":
						client.Int(ctx, read.Flag, 0, subject)
					case "all": // OpenFeature has no such read, nor an untyped one.
						flags.AllFlags(pennon.Subject{Key: read.Key})
					default:
						flags.Details(read.Flag, pennon.Subject{Key: read.Key})
					}
				}
			}
			expect(t, flags.Close(), nil)
			expect(t, totals(t, node.Counts), totals(t, one.Counts))
		})
	}
}

func TestOutcomeIDsOfTheConformanceKit(t *testing.T) {
	var file struct {
		Cases []struct {
			Why, Sent string
			ID        any
		}
	}
	// Unlike kit.Load, this makes every number a float64.
	expect(t, json.Unmarshal(kit.Read(t, kit.Path("client/conformance/outcome-ids.json")), &file), nil)
	expect(t, len(file.Cases) > 0, true)
	url, node := startKitNode(t)
	flags := startPolling(t, url)
	provider := pennonprovider.New(flags)
	for _, one := range file.Cases {
		provider.Track(ctx, "purchase", ada, openfeature.NewTrackingEventDetails(1).Add("pennonId", one.ID))
	}
	expect(t, flags.Close(), nil)
	generated := regexp.MustCompile(`^[0-9a-f]{32}-1$`)
	for i, one := range file.Cases {
		if id := node.Events[i]["id"].(string); id != one.Sent && (one.Sent != "" || !generated.MatchString(id)) {
			t.Errorf("%s: got %s, want %q", one.Why, id, one.Sent)
		}
	}
}

func TestPennonIdIsNoAttribute(t *testing.T) {
	flags := pennontest.New(t, nil)
	client := connect(t, flags)
	for _, id := range []any{"order 1", 1001, uint64(1<<64 - 1), 1e21, nil, true} {
		client.Track(ctx, "purchase", ada, openfeature.NewTrackingEventDetails(0).Add("pennonId", id).Add("category", "shoes"))
	}
	var ids []string
	for _, outcome := range flags.Outcomes() {
		ids = append(ids, outcome.ID)
	}
	expect(t, ids, []string{"order 1", "1001", "18446744073709551615", "1e+21", "", ""})
	expect(t, flags.OutcomeAttributes(), slices.Repeat([]map[string]string{{"category": "shoes"}}, len(ids)))
}

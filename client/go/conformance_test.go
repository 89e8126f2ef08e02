package pennon

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pennon/internal/kit"
)

type decision struct {
	Why, Flag   string
	Subject     Subject
	Answer      object
	ExposureDue *bool `json:"exposure_due"`
}

// check compares the fields of the catalogue. An answer without config_version leaves that open.
func (want decision) check(t *testing.T, c *Client) {
	t.Helper()
	want.compare(t, c.Details(want.Flag, want.Subject))
	want.compare(t, c.For(want.Subject).Details(want.Flag))
}

func (want decision) compare(t *testing.T, d Details) {
	t.Helper()
	got := object{"flag": want.Flag, "enabled": d.Enabled, "variant": nil, "value": d.Value, "reason": d.Reason}
	for name, text := range map[string]string{"variant": d.Variant, "rule_id": d.RuleID, "experiment": d.Experiment, "detail": d.Detail} {
		if text != "" {
			got[name] = text
		}
	}
	if d.HasBucket {
		got["bucket"] = d.Bucket
	}
	if want.Answer["config_version"] != nil {
		got["config_version"] = d.ConfigVersion
	}
	if !reflect.DeepEqual(asFloats(got), asFloats(want.Answer)) || want.ExposureDue != nil && d.ExposureDue != *want.ExposureDue {
		t.Errorf("%s\nsubject %s\n got %s, exposure %v\nwant %s", want.Why, encode(want.Subject), encode(got), d.ExposureDue, encode(want.Answer))
	}
}

func asFloats(value any) (plain any) {
	if err := json.Unmarshal(encode(value), &plain); err != nil {
		panic(err)
	}
	return plain
}

func TestCatalogue(t *testing.T) {
	for _, path := range kit.Glob(t, "evaluator/testdata/decisions/*.json") {
		t.Run(filepath.Base(path), func(t *testing.T) {
			theme := loadTheme(t, filepath.Base(path))
			c, _ := offline(t, theme.States...)
			expect(t, c.snapshot().Unreadable, "")
			expect(t, len(theme.Decisions) > 0, true)
			for _, want := range theme.Decisions {
				want.check(t, c)
			}
		})
	}
}

func TestNoDecisionOfTheCatalogueAllocates(t *testing.T) {
	for _, path := range kit.Glob(t, "evaluator/testdata/decisions/*.json") {
		theme := loadTheme(t, filepath.Base(path))
		c, _ := offline(t, theme.States...)
		for _, one := range theme.Decisions {
			if len(encode(one.Subject)) > 1024 {
				continue // ignore_case allocates for such texts.
			}
			subject := Subject{one.Subject.Key, native(t, one.Subject.Attributes).(object)}
			// The first run records the exposure, and is not counted.
			if count := testing.AllocsPerRun(3, func() { c.Details(one.Flag, subject) }); count > 0 {
				t.Errorf("%s, %s: %v allocations for %s", path, one.Flag, count, encode(subject))
			}
		}
	}
}

func TestUnreadableStates(t *testing.T) {
	cases := kit.Load[struct {
		Cases []struct {
			catalogueTheme
			Why     string
			Blocked []string
		}
	}](t, "unreadable.json").Cases
	expect(t, len(cases) > 0, true)
	for _, one := range cases {
		t.Run(one.Why, func(t *testing.T) {
			c, _ := offline(t, one.States...)
			expect(t, strings.Join(c.Status().NeedsUpgrade, " "), strings.Join(one.Blocked, " "))
			for _, want := range one.Decisions {
				want.check(t, c)
			}
		})
	}
}

// bucketVector turns a row of evaluator/testdata into a rollout, and a value that must get this bucket and "on".
func bucketVector(t *testing.T, name string, row []any) (rollout object, value, bucket any) {
	rollout = object{"bucket_by": "value", "algorithm": "murmur3-v1"}
	if strings.Contains(name, "layers") {
		row = []any{"layer=" + row[0].(string), row[1], 10_000, row[2]}
	}
	if strings.Contains(name, "vendors") {
		rollout["algorithm"], row = row[0], row[1:]
	}
	salt, value, bucket := row[0].(string), row[1], row[3]
	if value == "" && rollout["algorithm"] == "murmur3-v1" {
		// An empty value is not bucketed, but the hash covers salt and value together.
		if salt, value = "", salt; value == "" {
			bucket = nil
		}
	}
	weights := []object{{"variant": "on", "weight": row[2]}}
	if shares, ok := row[2].([]any); ok {
		weights = nil
		for _, share := range shares {
			weights = append(weights, object{"variant": "off", "weight": share.([]any)[1]})
		}
		weights[kit.Decode[int](t, encode(row[4]))]["variant"] = "on"
	}
	rollout["salt"], rollout["weights"] = salt, weights
	return rollout, value, bucket
}

func TestBucketingVectors(t *testing.T) {
	c, _ := offline(t)
	for _, path := range kit.Glob(t, "evaluator/testdata/bucket-*.jsonl") {
		for _, line := range bytes.Split(bytes.TrimSpace(kit.Read(t, path)), []byte("\n")) {
			rollout, value, bucket := bucketVector(t, filepath.Base(path), kit.Decode[[]any](t, line))
			publish(t, c, 1, flagState("f", 1, object{"default": object{"rollout": rollout}}))
			d := c.Details("f", Subject{Attributes: object{"value": value}})
			if d.Variant != "on" || d.HasBucket != (bucket != nil) || d.HasBucket && !slices.Equal(encode(d.Bucket), encode(bucket)) {
				t.Fatalf("%s: %s gave %+v", path, line, d)
			}
		}
	}
}

package pennon

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"pennon/internal/eval"
)

// browserFlag is an item of OFREP's bulk evaluation.
type browserFlag struct {
	Key      string `json:"key"`
	Reason   string `json:"reason"`
	Variant  string `json:"variant"`
	Metadata struct {
		ConfigVersion uint64 `json:"config_version"`
		Experiment    string `json:"experiment,omitempty"`
		Detail        string `json:"detail,omitempty"`
		OnStale       string `json:"on_stale,omitempty"`
	} `json:"metadata"`
	Value json.RawMessage `json:"value,omitempty"`
}

// BrowserFlags returns what a browser token of this application would get, as JSON that is safe inside a script
// element. Pass "" for a token without an application. The result is "null" until a node has said which flags a browser
// may see. It records no exposures and counts no reads, because the page reports its own.
func (f *Flags) BrowserFlags(subject Subject, application string) string {
	held := f.load()
	current := f.currentIfStalePin(held)
	now := nowAtLatest()
	if held == nil || !held.IsFresh(now) {
		f.shared.WarnIfClosed()
	}
	if held == nil || held.Visibility == nil {
		return "null"
	}
	if !held.Visibility.Knows(application) {
		f.shared.WarnOfApplication(application)
	}
	if _, hasHost := subject.Attributes["$host"]; hasHost { // Nodes ignore a browser's $host too.
		subject.Attributes = maps.Clone(subject.Attributes)
		delete(subject.Attributes, "$host")
	}
	flags := []browserFlag{}
	held.EachFlag(func(node *eval.Node) {
		if !held.Visibility.Shows(node.Name(), application) {
			return
		}
		source, node := followKillSwitch(held, current, node)
		// In a later snapshot, the flag may have become server-only.
		if node == nil || source.Visibility == nil || !source.Visibility.Shows(node.Name(), application) {
			return
		}
		decision, _ := node.Evaluate(subject.evaluated(), f.shared.EnvWithoutHost(), nil)
		if decision.Variant != nil {
			flags = append(flags, f.browserFlag(node, decision, source.IsFresh(now)))
		}
	})
	slices.SortFunc(flags, func(a, b browserFlag) int { return strings.Compare(a.Key, b.Key) })
	// Marshal escapes <, >, &, U+2028 and U+2029, also in raw values. Those were validated, so it cannot fail.
	text, _ := json.Marshal(struct {
		Version    uint64        `json:"version"`
		SubjectKey string        `json:"subject_key"`
		Flags      []browserFlag `json:"flags"`
	}{held.Version, subject.Key, flags})
	return string(text)
}

func (f *Flags) browserFlag(node *eval.Node, decision eval.Decision, isFresh bool) browserFlag {
	flag := browserFlag{Key: node.Name(), Reason: decision.Reason.String(), Variant: decision.Variant.Name}
	switch {
	case !isFresh:
		flag.Reason = "STALE"
	case decision.Reason == eval.TargetMatch, decision.Reason == eval.RuleMatch:
		flag.Reason = "TARGETING_MATCH"
	case decision.Reason == eval.PrerequisiteFailed:
		flag.Reason = "DEFAULT"
	}
	flag.Metadata.ConfigVersion = node.ConfigVersion
	flag.Metadata.Experiment = decision.Experiment()
	flag.Metadata.Detail = node.Detail(decision)
	if node.DefaultIfStale() {
		flag.Metadata.OnStale = "default"
	}
	if value := (Value{decision.Variant}); value.Exists() && (isFresh || !f.isDefaultIfStale(node)) {
		flag.Value = json.RawMessage(value.JSON())
	}
	return flag
}

package eval

import (
	"maps"
	"slices"

	"pennon/internal/host"
	"pennon/internal/operator"
	"pennon/internal/usage"
)

// Subject is whom a flag is evaluated for. For an exposure, Key must be valid UTF-8.
type Subject struct {
	Key        string
	Attributes map[string]any
	// Converted, unless nil, takes the place of Attributes. Key is then valid UTF-8.
	Converted *host.Attributes
}

// CopyAttributes returns the attributes as the application passed them, or nil if there are none. The copy is shallow.
func (s Subject) CopyAttributes() map[string]any {
	copied := map[string]any{}
	maps.Copy(copied, s.Attributes)
	if s.Converted != nil {
		for _, attribute := range s.Converted.All() {
			copied[attribute.Name] = attribute.Given
		}
	}
	if len(copied) == 0 {
		return nil
	}
	return copied
}

// Env is what evaluations need from their client.
type Env struct {
	// NowMillis is the clock for $now.
	NowMillis func() int64
	// Unusable receives the name of an attribute that was ignored.
	Unusable func(name string)
	// Host is $host for a subject without one, unless it is empty.
	Host string
	// Problems, unless nil, collects every attribute that an evaluation could not use. Such an Env cannot be shared.
	Problems map[usage.Problem]bool
}

// Reason says which step of the evaluation order gave the result.
type Reason uint8

// The reasons of docs/reference/policies.md.
const (
	FlagNotFound Reason = iota
	Disabled
	PrerequisiteFailed
	TargetMatch
	RuleMatch
	Split
	Default
	Static
)

var reasonNames = [...]string{
	"FLAG_NOT_FOUND", "DISABLED", "PREREQUISITE_FAILED", "TARGET_MATCH", "RULE_MATCH", "SPLIT", "DEFAULT", "STATIC",
}

func (r Reason) String() string { return reasonNames[r] }

// Decision is the result of an evaluation. Variant is nil with FlagNotFound.
type Decision struct {
	Variant *Variant
	rule    *rule
	// Bucket is 1 more than the subject's bucket in a rollout, and otherwise 0.
	Bucket uint32
	Reason Reason
}

// RuleID names the rule that decided.
func (d Decision) RuleID() string {
	if d.rule == nil {
		return ""
	}
	return d.rule.id
}

// Experiment names the experiment that decided.
func (d Decision) Experiment() string {
	if !d.hasExperiment() {
		return ""
	}
	return d.rule.serve.rollout.experiment.key
}

func (d Decision) hasExperiment() bool {
	return d.Reason == Split && d.rule != nil && d.rule.serve.rollout.experiment != nil
}

func (d Decision) isRandomized() bool { return d.Bucket != 0 && d.hasExperiment() }

func (d Decision) lacksBucketingKey() bool { return d.Reason == Split && d.Bucket == 0 }

// Detail qualifies the reason of a decision on this flag.
func (n *Node) Detail(d Decision) string {
	switch {
	case d.lacksBucketingKey():
		return "BUCKETING_KEY_MISSING"
	case n.isBlocked:
		return "NEEDS_UPGRADE"
	case n.archived:
		return "ARCHIVED"
	case d.Reason == PrerequisiteFailed && !n.isSound:
		return "GRAPH_UNSOUND"
	}
	return ""
}

// ExposureDue reports whether a decision on this flag asks for an exposure.
func (n *Node) ExposureDue(d Decision) bool {
	return d.isRandomized() || n.track && d.Variant != nil && !d.lacksBucketingKey()
}

// evaluation lives on the caller's stack. Nothing may retain it, the subject key or the map of attributes.
type evaluation struct {
	Subject
	env        *Env
	nowMillis  int64
	memo       *memo
	unusable   *attribute // the first that it could not use
	unusableAs usage.Result
}

func (e *evaluation) note(result usage.Result, a *attribute) {
	if e.unusable == nil {
		e.unusable, e.unusableAs = a, result
	}
	if e.env.Problems != nil {
		e.env.Problems[usage.Problem{Result: result, Attribute: a.name}] = true
	}
}

func (e *evaluation) problem() usage.Problem {
	if e.unusable == nil {
		return usage.Problem{}
	}
	return usage.Problem{Result: e.unusableAs, Attribute: e.unusable.name}
}

// Evaluate decides a flag, and names the first attribute that it could not use. If randomized is not nil, it receives
// each prerequisite whose experiment assigned the subject, possibly more than once.
func (n *Node) Evaluate(subject Subject, env *Env, randomized func(*Node, Decision)) (Decision, usage.Problem) {
	switch {
	case n.archived || n.isBlocked:
		return Decision{}, usage.Problem{}
	case n.isInactive:
		return Decision{Variant: n.off, Reason: Disabled}, usage.Problem{}
	case !n.isSound && !n.isConstant():
		return Decision{Variant: n.off, Reason: PrerequisiteFailed}, usage.Problem{}
	case len(n.rules) == 0 && len(n.prerequisites) == 0 && n.keys == nil && n.fallback.variant != nil:
		return Decision{Variant: n.fallback.variant, Reason: Static}, usage.Problem{}
	}
	var e evaluation // A composite literal would be built and then copied, which costs a tenth of a simple evaluation.
	e.Key, e.Attributes, e.Converted, e.env = subject.Key, subject.Attributes, subject.Converted, env
	if e.Converted == nil {
		e.Key = host.Valid(e.Key)
	}
	if n.visits > unmemoizedVisitsMax {
		return decideWithMemo(e, n, randomized)
	}
	decision := e.decide(n, randomized)
	return decision, e.problem()
}

// isConstant reports whether the first rule serves everyone one variant, whatever later rules use.
func (n *Node) isConstant() bool {
	return len(n.prerequisites) == 0 && n.keys == nil &&
		len(n.rules) > 0 && len(n.rules[0].when) == 0 && n.rules[0].serve.variant != nil
}

//go:noinline
func decideWithMemo(e evaluation, n *Node, randomized func(*Node, Decision)) (Decision, usage.Problem) {
	e.memo = new(memo)
	decision := e.decide(n, randomized)
	return decision, e.problem()
}

// decide takes randomized as an argument. As a field, it would escape to the heap with the lists in Converted.
func (e *evaluation) decide(n *Node, randomized func(*Node, Decision)) Decision {
	for i := range n.prerequisites {
		p := &n.prerequisites[i]
		variant := e.prerequisiteVariant(n.links[p.flag], randomized)
		if passes := variant != nil && slices.Contains(p.variants, variant.Name); passes == p.negate {
			return Decision{Variant: n.off, Reason: PrerequisiteFailed}
		}
	}
	if n.keys != nil {
		if list := n.keys.find(e.Key); list >= 0 {
			return Decision{Variant: n.targets[list], Reason: TargetMatch}
		}
	}
	for i := range n.rules {
		if r := &n.rules[i]; e.allHold(n, r.when) && e.takesPart(n, r.serve.rollout) {
			return e.serve(r.serve, r, RuleMatch)
		}
	}
	if len(n.rules) == 0 && n.keys == nil {
		return e.serve(n.fallback, nil, Static)
	}
	return e.serve(n.fallback, nil, Default)
}

// prerequisiteVariant is nil for a flag that is missing, archived or disabled.
func (e *evaluation) prerequisiteVariant(n *Node, randomized func(*Node, Decision)) *Variant {
	if n == nil || n.isInactive {
		return nil
	}
	if index, ok := e.memo.recall(n); ok {
		return &n.variants[index]
	}
	d := e.decide(n, randomized)
	if d.isRandomized() && randomized != nil {
		randomized(n, d)
	}
	e.memo.remember(n, d.Variant.index)
	return d.Variant
}

func (e *evaluation) takesPart(n *Node, r *rollout) bool {
	if r == nil || r.experiment == nil {
		return true
	}
	if holdout := r.experiment.holdout; holdout >= 0 {
		if within, known := e.inSegment(n.links[holdout]); within || !known {
			return false
		}
	}
	l := r.experiment.layer
	if l == nil {
		return true
	}
	slot, ok := e.bucket(&l.bucketing)
	return ok && l.start <= slot && slot < l.end
}

func (e *evaluation) serve(s serve, r *rule, reason Reason) Decision {
	if s.rollout == nil {
		return Decision{Variant: s.variant, rule: r, Reason: reason}
	}
	bucket, ok := e.bucket(&s.rollout.bucketing)
	if !ok {
		return Decision{Variant: s.rollout.ifMissing, rule: r, Reason: Split}
	}
	share, _ := slices.BinarySearch(s.rollout.ends, bucket+1)
	return Decision{Variant: s.rollout.variants[share], rule: r, Bucket: bucket + 1, Reason: Split}
}

func (e *evaluation) bucket(b *bucketing) (uint32, bool) {
	value := e.bucketingValue(b)
	if value.Kind == host.Text {
		return b.algorithm.Bucket(b.salt, value.Text, b.total), true
	}
	if integer, ok := value.Integer(); ok {
		return b.algorithm.BucketInteger(b.salt, integer, b.total), true
	}
	if !b.hasIfMissing {
		result := usage.MissingAttribute
		// Text that gives no bucket is empty.
		if first, _ := e.attribute(&b.by[0]); first.IsPresent() && first.Kind != host.Text {
			result = usage.WrongAttributeType
		}
		e.note(result, &b.by[0])
	}
	return 0, false
}

// bucketingValue returns the first text or whole number among the attributes of bucket_by.
func (e *evaluation) bucketingValue(b *bucketing) host.Value {
	for i := range b.by {
		value, _ := e.attribute(&b.by[i])
		// Other vendors hash an empty attribute like any other.
		mayBeEmpty := b.algorithm != operator.Murmur3V1 && !b.by[i].isKey
		if value.Kind == host.Text && (value.Text != "" || mayBeEmpty) {
			return value
		}
		if _, ok := value.Integer(); ok {
			return value
		}
	}
	return host.Value{}
}

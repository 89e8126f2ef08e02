package eval

import (
	"math"
	"slices"
	"strings"

	"pennon/internal/host"
	"pennon/internal/operator"
	"pennon/internal/rawjson"
	"pennon/internal/usage"
)

const (
	weightsMax = math.MaxInt32
	layerSlots = 10_000
)

// Variant is one of a flag's values.
type Variant struct {
	Name string
	JSON rawjson.Value
	// Scalar is missing for null, an object and an array.
	Scalar host.Value
	index  uint32
	reads  *usage.Counter
}

type flagState struct {
	// isInactive means archived or disabled. Such a flag is evaluated even if its rules are unreadable.
	isInactive     bool
	archived       bool
	track          bool
	defaultIfStale bool
	isSubstitute   bool
	off            *Variant
	prerequisites  []prerequisite
	targets        []*Variant // one for each list of keys
	rules          []rule
	fallback       serve
	variants       []Variant      // sorted by name
	reads          *usage.Counter // those that got no variant
}

type prerequisite struct {
	flag     int
	variants []string
	negate   bool
}

type rule struct {
	when  []clause
	serve serve
	id    string
}

// serve has either a variant or a rollout.
type serve struct {
	variant *Variant
	rollout *rollout
}

type bucketing struct {
	by           []attribute
	algorithm    operator.Algorithm
	salt         string
	total        uint32
	hasIfMissing bool
}

type rollout struct {
	bucketing
	ends       []uint32 // cumulative weights
	variants   []*Variant
	ifMissing  *Variant
	experiment *experiment
}

type experiment struct {
	key        string
	holdout    int // negative if there is none
	layer      *layer
	breakdowns []attribute
}

type layer struct {
	bucketing
	start, end uint32
}

func (c *compiler) flag(fields rawjson.Members) {
	f := &c.state.flagState
	f.reads = usage.NewCounter(c.state.key.Name, usage.NotFound, "")
	for _, field := range c.Object(fields.Take("variants")) {
		f.variants = append(f.variants, Variant{Name: field.Name, JSON: field.Value, Scalar: scalar(field.Value)})
	}
	slices.SortFunc(f.variants, func(a, b Variant) int { return strings.Compare(a.Name, b.Name) })
	for i := range f.variants {
		f.variants[i].index = uint32(i)
		f.variants[i].reads = usage.NewCounter(c.state.key.Name, usage.Variant, f.variants[i].Name)
	}
	f.off = c.variant(fields.Take("off_variant"))
	f.defaultIfStale = c.oneOf(fields.Take("on_stale"), "serve", "default") == "default"
	f.track = c.Bool(fields.Take("track"))
	f.archived = c.Bool(fields.Take("archived"))
	enabled := c.Bool(fields.Take("enabled"))
	f.isInactive = c.Err == nil && (f.archived || !enabled)
	f.archived = f.archived && f.isInactive

	c.Version(fields.Take("config_at"))
	c.Version(fields.Take("policy_at"))
	c.oneOf(fields.Take("type"), "boolean", "string", "number", "object", "json")
	f.isSubstitute = strings.HasPrefix(c.Text(fields.Take("salt")), "pennon:needs-state-format-")
	f.prerequisites = rawjson.List(&c.Reader, fields.Take("prerequisites"), c.prerequisite)
	for _, target := range c.Items(fields.Take("targets")) {
		c.target(rawjson.Field{Name: "targets", Value: target})
	}
	f.rules = rawjson.List(&c.Reader, c.takeRules(&fields), c.rule)
	f.fallback = c.serve(fields.Take("default"))
	if f.fallback.rollout != nil && f.fallback.rollout.experiment != nil {
		c.Fail("the default has an experiment")
	}
	c.Done(fields)
}

func scalar(value rawjson.Value) host.Value {
	if text, ok := value.Text(); ok {
		return host.OfText(text)
	}
	switch value[0] {
	case 't', 'f':
		return host.OfBool(value == "true")
	case 'n', '[', '{':
		return host.Value{}
	}
	return host.ParseNumber(string(value))
}

func (c *compiler) variant(f rawjson.Field) *Variant {
	variants, name := c.state.variants, c.Text(f)
	at, ok := slices.BinarySearchFunc(variants, name, func(v Variant, name string) int { return strings.Compare(v.Name, name) })
	if !ok {
		c.Fail("unknown variant %.40q", name)
		return nil
	}
	return &variants[at]
}

func (c *compiler) prerequisite(f rawjson.Field) prerequisite {
	fields := c.Object(f)
	p := prerequisite{
		flag:     c.use(KindFlag, c.Text(fields.Take("flag"))),
		variants: c.Texts(fields.Take("variants")),
		negate:   c.Option(fields.Take("negate")),
	}
	c.Done(fields)
	return p
}

func (c *compiler) target(f rawjson.Field) {
	fields := c.Object(f)
	c.state.targets = append(c.state.targets, c.variant(fields.Take("variant")))
	c.keyList(fields.Take("subjects"))
	c.Done(fields)
}

func (c *compiler) rule(f rawjson.Field) rule {
	fields := c.Object(f)
	r := rule{
		id:    c.Text(fields.Take("id")),
		when:  rawjson.List(&c.Reader, fields.Take("when"), c.clause),
		serve: c.serve(fields.Take("serve")),
	}
	c.Done(fields)
	return r
}

func (c *compiler) serve(f rawjson.Field) (s serve) {
	fields := c.Object(f)
	if rollout := fields.Take("rollout"); rollout.Value != "" {
		s.rollout = c.rollout(rollout)
	} else {
		s.variant = c.variant(fields.Take("variant"))
	}
	c.Done(fields)
	return s
}

func (c *compiler) rollout(f rawjson.Field) *rollout {
	fields := c.Object(f)
	r := &rollout{bucketing: c.bucketing(&fields)}
	for _, item := range c.Items(fields.Take("weights")) {
		share := c.Object(rawjson.Field{Name: "weights", Value: item})
		variant := c.variant(share.Take("variant"))
		weight := uint32(c.Uint(share.Take("weight"), uint64(weightsMax-r.total)))
		c.Done(share)
		if weight > 0 {
			r.total += weight
			r.ends, r.variants = append(r.ends, r.total), append(r.variants, variant)
		}
	}
	switch named := fields.Take("if_missing"); {
	case r.total == 0:
		c.Fail("a rollout has no weight")
	case named.Value != "":
		r.ifMissing, r.hasIfMissing = c.variant(named), true
	case slices.Contains(r.variants, c.state.off):
		r.ifMissing = c.state.off
	default:
		r.ifMissing = r.variants[len(r.variants)-1]
	}
	if experiment := fields.Take("experiment"); experiment.Value != "" {
		r.experiment = c.experiment(experiment, &r.bucketing)
	}
	c.Done(fields)
	return r
}

func (c *compiler) bucketing(fields *rawjson.Members) (b bucketing) {
	if by := fields.Take("bucket_by"); by.Value.IsArray() {
		b.by = rawjson.List(&c.Reader, by, c.attribute)
	} else {
		b.by = []attribute{c.attribute(by)}
	}
	if len(b.by) == 0 {
		c.Fail("bucket_by is empty")
	}
	name := c.Text(fields.Take("algorithm"))
	algorithm, ok := operator.Algorithms[name]
	if !ok {
		c.Fail("unknown algorithm %.40q", name)
	}
	b.algorithm, b.salt = algorithm, c.Text(fields.Take("salt"))
	return b
}

func (c *compiler) experiment(f rawjson.Field, split *bucketing) *experiment {
	fields := c.Object(f)
	e := &experiment{key: c.Text(fields.Take("key")), holdout: -1}
	if holdout := fields.Take("holdout"); holdout.Value != "" {
		e.holdout = c.use(KindSegment, c.Text(holdout))
	}
	if layer := fields.Take("layer"); layer.Value != "" {
		e.layer = c.layer(layer, split)
	}
	if breakdowns := fields.Take("breakdowns"); breakdowns.Value != "" {
		e.breakdowns = rawjson.List(&c.Reader, breakdowns, c.attribute)
	}
	c.Done(fields)
	return e
}

func (c *compiler) layer(f rawjson.Field, split *bucketing) *layer {
	fields := c.Object(f)
	c.Text(fields.Take("key"))
	l := &layer{bucketing: bucketing{
		by: split.by[:min(1, len(split.by))], salt: c.Text(fields.Take("salt")), total: layerSlots, hasIfMissing: split.hasIfMissing,
	}}
	if bounds := rawjson.List(&c.Reader, fields.Take("range"), c.uint32); len(bounds) == 2 {
		l.start, l.end = bounds[0], bounds[1]
	} else {
		c.Fail("a layer's range needs two numbers")
	}
	c.Done(fields)
	return l
}

func (c *compiler) uint32(f rawjson.Field) uint32 { return uint32(c.Uint(f, math.MaxUint32)) }

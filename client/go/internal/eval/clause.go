package eval

import (
	"cmp"
	"slices"
	"strings"

	"pennon/internal/host"
	"pennon/internal/operator"
	"pennon/internal/rawjson"
)

type testKind uint8

const (
	testIn testKind = iota
	testContains
	testStartsWith
	testEndsWith
	testMatches
	testNumber
	testVersion
	testTime
	testNetwork
	testExists
	testSegment
)

// orders is the set of comparison results that pass.
type orders uint8

const (
	less orders = 1 << iota
	equal
	greater
)

func (o orders) admit(order int) bool { return o&(1<<(order+1)) != 0 }

var operators = map[string]struct {
	kind   testKind
	orders orders
}{
	"in":          {kind: testIn},
	"contains":    {kind: testContains},
	"starts_with": {kind: testStartsWith},
	"ends_with":   {kind: testEndsWith},
	"matches":     {kind: testMatches},
	"in_cidr":     {kind: testNetwork},
	"exists":      {kind: testExists},
	"in_segment":  {kind: testSegment},
	"lt":          {testNumber, less},
	"lte":         {testNumber, less | equal},
	"gt":          {testNumber, greater},
	"gte":         {testNumber, greater | equal},
	"semver_eq":   {testVersion, equal},
	"semver_lt":   {testVersion, less},
	"semver_lte":  {testVersion, less | equal},
	"semver_gt":   {testVersion, greater},
	"semver_gte":  {testVersion, greater | equal},
	"before":      {testTime, less},
	"after":       {testTime, greater},
}

type attribute struct {
	name     string
	isKey    bool // subject_key
	isAlias  bool // targetingKey
	isDotted bool
}

type clause struct {
	attribute    attribute
	kind         testKind
	orders       orders
	negate       bool
	ifMissing    bool
	ignoreCase   bool
	lenient      bool
	isClock      bool
	takesAll     bool // no value has the wrong type
	takesText    bool
	takesNumbers bool
	booleans     uint8 // bit 0 for false, bit 1 for true
	texts        []string
	*operands
}

// operands holds the values other than a short list of texts. It is apart to keep the most common clauses small.
type operands struct {
	set      map[string]struct{} // replaces a long list of texts for testIn
	numbers  []float64
	versions []operator.Version
	times    []operator.Instant
	networks operator.Networks
	automata []operator.Automaton
	segments []int
	items    *clause // with whole_items, the test for the items of a list
}

var noOperands = &operands{}

func (c *compiler) attribute(f rawjson.Field) attribute {
	name := c.Text(f)
	return attribute{name, name == "subject_key", name == "targetingKey", strings.Contains(name, ".")}
}

func (c *compiler) clause(f rawjson.Field) clause {
	fields := c.Object(f)
	name := c.Text(fields.Take("op"))
	op, ok := operators[name]
	if !ok {
		c.Fail("unknown operator %.40q", name)
	}
	cl := clause{kind: op.kind, orders: op.orders, negate: c.Option(fields.Take("negate")), operands: noOperands}
	switch op.kind {
	case testSegment:
		use := func(f rawjson.Field) int { return c.use(KindSegment, c.Text(f)) }
		cl.operands = &operands{segments: rawjson.List(&c.Reader, fields.Take("values"), use)}
	case testExists:
		cl.attribute = c.attribute(fields.Take("attribute"))
	default:
		c.comparison(&cl, &fields)
	}
	c.Done(fields)
	return cl
}

func (c *compiler) comparison(cl *clause, fields *rawjson.Members) {
	cl.attribute = c.attribute(fields.Take("attribute"))
	cl.isClock = !c.Option(fields.Take("no_clock")) && cl.attribute.name == "$now"
	cl.ifMissing = c.Option(fields.Take("if_missing"))
	cl.lenient = c.Option(fields.Take("lenient"))
	// Pattern tables already ignore case.
	cl.ignoreCase = c.Option(fields.Take("ignore_case")) && cl.kind != testMatches
	if c.Option(fields.Take("inclusive")) && cl.kind == testTime {
		cl.orders |= equal
	}
	cl.takesText, cl.takesNumbers = cl.kind != testNumber, cl.kind == testNumber
	values := fields.Take("values")
	cl.takesAll = cl.lenient || cl.isClock || len(c.Items(values)) == 0
	if c.Option(fields.Take("whole_items")) && cl.kind == testContains {
		items := *cl
		items.kind = testIn
		c.equality(&items, values)
		cl.operands = &operands{items: &items}
	}
	switch cl.kind {
	case testIn:
		c.equality(cl, values)
	case testContains, testStartsWith:
		cl.texts = operator.NewPrefixes(c.Texts(values))
	case testEndsWith:
		cl.texts = operator.NewSuffixes(c.Texts(values))
	case testMatches:
		c.Texts(values)
		cl.operands = &operands{automata: rawjson.List(&c.Reader, fields.Take("automata"), c.automaton)}
	case testNumber:
		numbers := rawjson.List(&c.Reader, values, c.number)
		cl.operands = &operands{numbers: decisive(numbers, cl.orders, cmp.Compare[float64])}
	case testVersion:
		versions := rawjson.List(&c.Reader, values, func(f rawjson.Field) operator.Version { return c.version(f, cl.lenient) })
		cl.operands = &operands{versions: decisive(versions, cl.orders, func(a, b operator.Version) int { return a.Compare(&b) })}
	case testTime:
		times := rawjson.List(&c.Reader, values, c.instant)
		cl.operands = &operands{times: decisive(times, cl.orders, operator.Instant.Compare)}
	case testNetwork:
		networks, err := operator.ParseNetworks(c.Texts(values))
		if err != nil {
			c.Fail("invalid network: %w", err)
		}
		cl.operands = &operands{networks: networks}
	}
}

func (c *compiler) equality(cl *clause, values rawjson.Field) {
	const fewTexts = 6
	var numbers []float64
	for _, item := range c.Items(values) {
		switch value := scalar(item); {
		case value.Kind == host.Text:
			cl.texts = append(cl.texts, value.Text)
		case value.Kind == host.Boolean:
			cl.booleans |= booleanBit(value)
		default:
			numbers = append(numbers, c.number(rawjson.Field{Name: values.Name, Value: item}))
		}
	}
	cl.takesText, cl.takesNumbers = len(cl.texts) > 0, len(numbers) > 0
	if len(numbers) > 0 || len(cl.texts) > fewTexts {
		slices.Sort(numbers)
		cl.operands = &operands{numbers: numbers, set: make(map[string]struct{}, len(cl.texts))}
		for _, text := range cl.texts {
			cl.set[text] = struct{}{}
		}
		cl.texts = nil
	}
}

func booleanBit(value host.Value) uint8 {
	if value.Bool() {
		return 2
	}
	return 1
}

// decisive sorts bounds and keeps those that matter: less than any of them is less than the greatest.
func decisive[T any](bounds []T, admitted orders, compare func(a, b T) int) []T {
	switch {
	case len(bounds) > 1 && admitted&less != 0:
		return []T{slices.MaxFunc(bounds, compare)}
	case len(bounds) > 1 && admitted&greater != 0:
		return []T{slices.MinFunc(bounds, compare)}
	}
	slices.SortFunc(bounds, compare)
	return bounds
}

func (c *compiler) number(f rawjson.Field) float64 {
	value := scalar(f.Value)
	if !value.IsNumber() {
		c.Fail("invalid number %.40q", f.Value)
	}
	return value.Float()
}

func (c *compiler) version(f rawjson.Field, lenient bool) operator.Version {
	version, ok := operator.ParseVersion(c.Text(f), lenient)
	if !ok {
		c.Fail("invalid version %.40q", f.Value)
	}
	return version
}

func (c *compiler) instant(f rawjson.Field) operator.Instant {
	instant, ok := instantOf(scalar(f.Value))
	if !ok {
		c.Fail("invalid time %.40q", f.Value)
	}
	return instant
}

func (c *compiler) automaton(f rawjson.Field) operator.Automaton {
	fields := c.Object(f)
	automaton := operator.Automaton{
		Starts:  rawjson.List(&c.Reader, fields.Take("starts"), c.uint32),
		Letters: rawjson.List(&c.Reader, fields.Take("letters"), c.uint32),
		Table:   rawjson.List(&c.Reader, fields.Take("table"), c.uint32),
		Width:   c.uint32(fields.Take("width")),
		Start:   c.uint32(fields.Take("start")),
	}
	c.Done(fields)
	if err := automaton.Check(); err != nil {
		c.Fail("pattern table: %w", err)
	}
	return automaton
}

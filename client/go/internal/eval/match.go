package eval

import (
	"cmp"
	"slices"
	"sort"
	"strconv"

	"pennon/internal/host"
	"pennon/internal/operator"
)

func (e *evaluation) allHold(n *Node, clauses []clause) bool {
	for i := range clauses {
		if !e.holds(n, &clauses[i]) {
			return false
		}
	}
	return true
}

func (e *evaluation) holds(n *Node, cl *clause) bool {
	if cl.kind == testSegment {
		return e.segmentsHold(n, cl)
	}
	value, list := e.attribute(&cl.attribute)
	switch {
	case cl.kind == testExists:
		return value.IsPresent() != cl.negate
	case value.IsScalar():
		return cl.passes(value) != cl.negate
	case value.Kind == host.List:
		return e.anyItemPasses(cl, list) != cl.negate
	case cl.isClock:
		if e.nowMillis == 0 {
			e.nowMillis = e.env.NowMillis()
		}
		return cl.passes(host.OfInt(e.nowMillis)) != cl.negate
	}
	return cl.ifMissing
}

// segmentsHold is false, negated or not, if the result depends on a missing segment.
func (e *evaluation) segmentsHold(n *Node, cl *clause) bool {
	allKnown := true
	for _, use := range cl.segments {
		within, known := e.inSegment(n.links[use])
		if within {
			return !cl.negate
		}
		allKnown = allKnown && known
	}
	return allKnown && cl.negate
}

// attribute returns what host.Read does, and reports an unusable value.
func (e *evaluation) attribute(a *attribute) (value host.Value, list any) {
	raw := e.Attributes[a.name]
	if a.isKey {
		if raw != nil {
			e.env.Unusable(a.name)
		}
		return host.OfText(e.Key), nil
	}
	if value, list = host.Read(raw); value.IsPresent() {
		return value, list
	}
	isUnusable := value.Kind == host.Unusable
	if a.isDotted {
		value, list = host.Read(host.Nested(e.Attributes, a.name))
	}
	if isUnusable || value.Kind == host.Unusable {
		e.env.Unusable(a.name)
	}
	if a.isAlias && e.Key != "" {
		return host.OfText(e.Key), nil
	}
	return value, list
}

func (e *evaluation) anyItemPasses(cl *clause, list any) bool {
	if cl.items != nil {
		cl = cl.items
	}
	for i := range host.Len(list) {
		item := host.Item(list, i)
		if item.IsNumber() {
			item = host.OfFloat(item.Float())
		}
		if item.IsScalar() && cl.passes(item) {
			return true
		}
		if !item.IsScalar() && item.Kind != host.Missing {
			e.env.Unusable(cl.attribute.name)
		}
	}
	return false
}

func (cl *clause) passes(value host.Value) bool {
	switch {
	case value.Kind != host.Text:
		return cl.passesExactly(value) || cl.lenient && cl.passesAsText(value)
	case cl.ignoreCase:
		return cl.passesInLowercase(value.Text)
	case cl.lenient:
		return cl.passesLeniently(value.Text)
	}
	return cl.passesExactly(value)
}

// passesAsText writes a number or boolean as text.
func (cl *clause) passesAsText(value host.Value) bool {
	const textLenMax, floatLenMax = 64, 350
	text := make([]byte, 0, floatLenMax)
	if integer, ok := value.Integer(); ok {
		text = integer.Append(text)
	} else if value.IsNumber() {
		text = strconv.AppendFloat(text, value.Float(), 'f', -1, 64)
	} else {
		text = strconv.AppendBool(text, value.Bool())
	}
	return len(text) <= textLenMax && cl.passesLeniently(operator.View(text))
}

func (cl *clause) passesInLowercase(text string) bool {
	text = operator.View(operator.AppendLowercase(make([]byte, 0, 1024), text))
	if cl.lenient {
		return cl.passesLeniently(text)
	}
	return cl.passesExactly(host.OfText(text))
}

func (cl *clause) passesLeniently(text string) bool {
	if cl.kind == testTime {
		return cl.admitsTime(operator.ParseLenientInstant(text))
	}
	if cl.passesExactly(host.OfText(text)) {
		return true
	}
	if number, ok := operator.ParseNumber(text); ok {
		return cl.passesExactly(host.OfFloat(number))
	}
	return (text == "true" || text == "false") && cl.passesExactly(host.OfBool(text == "true"))
}

// passesExactly is false for a value of another type than the operator's.
func (cl *clause) passesExactly(value host.Value) bool {
	switch {
	case cl.kind == testTime:
		return cl.admitsTime(instantOf(value))
	case value.Kind == host.Text:
		return cl.passesText(value.Text)
	case value.Kind == host.Boolean:
		return cl.booleans&booleanBit(value) != 0
	case cl.kind == testIn:
		_, found := slices.BinarySearch(cl.numbers, value.Float())
		return found
	}
	return len(cl.numbers) > 0 && cl.orders.admit(cmp.Compare(value.Float(), cl.numbers[0]))
}

func (cl *clause) passesText(text string) bool {
	switch cl.kind {
	case testIn:
		if cl.texts != nil {
			return slices.Contains(cl.texts, text)
		}
		_, found := cl.set[text]
		return found
	case testContains:
		return operator.ContainsAny(text, cl.texts)
	case testStartsWith:
		return operator.Prefixes(cl.texts).Match(text)
	case testEndsWith:
		return operator.Suffixes(cl.texts).Match(text)
	case testVersion:
		return cl.admitsVersion(text)
	case testNetwork:
		return cl.networks.Contains(text)
	}
	for i := range cl.automata {
		if cl.automata[i].Accepts(text) {
			return true
		}
	}
	return false
}

func (cl *clause) admitsVersion(text string) bool {
	version, ok := operator.ParseVersion(text, cl.lenient)
	if !ok || len(cl.versions) == 0 {
		return false
	}
	// Only semver_eq keeps several bounds.
	at := sort.Search(len(cl.versions)-1, func(i int) bool { return version.Compare(&cl.versions[i]) <= 0 })
	return cl.orders.admit(version.Compare(&cl.versions[at]))
}

func (cl *clause) admitsTime(time operator.Instant, ok bool) bool {
	return ok && len(cl.times) > 0 && cl.orders.admit(time.Compare(cl.times[0]))
}

func instantOf(value host.Value) (operator.Instant, bool) {
	if value.IsNumber() {
		return operator.InstantFromMillis(value.Float())
	}
	return operator.ParseInstant(value.Text)
}

package eval

import (
	"cmp"
	"slices"
	"sort"
	"strconv"
	"unicode/utf8"

	"pennon/internal/host"
	"pennon/internal/operator"
	"pennon/internal/usage"
)

// verdict is the comparison of one value with a clause. That of a list is the greatest among its items.
type verdict uint8

const (
	incomparable verdict = iota
	failed
	passed
)

func verdictOf(passes, isComparable bool) verdict {
	switch {
	case !isComparable:
		return incomparable
	case passes:
		return passed
	}
	return failed
}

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
	var found verdict
	switch {
	case cl.kind == testExists:
		return value.IsPresent() != cl.negate
	case value.IsScalar():
		found = cl.compare(value)
	case value.Kind == host.List:
		found = e.compareItems(cl, list)
	case cl.isClock:
		if e.nowMillis == 0 {
			e.nowMillis = e.env.NowMillis()
		}
		found = cl.compare(host.OfInt(e.nowMillis))
	case cl.ifMissing:
		return true
	default:
		e.note(usage.MissingAttribute, &cl.attribute)
		return false
	}
	if found == incomparable && !cl.takesAll {
		e.note(usage.WrongAttributeType, &cl.attribute)
	}
	return (found == passed) != cl.negate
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
	if a.isKey {
		if e.given(a.name) != nil {
			e.env.Unusable(a.name)
		}
		return host.OfText(e.Key), nil
	}
	if e.Converted == nil {
		raw := e.Attributes[a.name]
		// Most attributes are strings, and this saves them the call of Read.
		if text, ok := raw.(string); ok && utf8.ValidString(text) {
			return host.OfText(text), nil
		}
		value, list = host.Read(raw)
	} else if found := e.Converted.Find(a.name); found != nil {
		value, list = found.Value, found.List
	}
	if value.IsPresent() {
		return value, list
	}
	isUnusable := value.Kind == host.Unusable
	if a.isDotted {
		value, list = host.Read(host.Nested(e.given, a.name))
	}
	if isUnusable || value.Kind == host.Unusable {
		e.env.Unusable(a.name)
	}
	if a.isAlias && e.Key != "" {
		return host.OfText(e.Key), nil
	}
	if a.name == "$host" && e.env.Host != "" {
		return host.OfText(e.env.Host), nil
	}
	return value, list
}

// given returns an attribute as the application passed it, or nil.
func (s *Subject) given(name string) any {
	if s.Converted == nil {
		return s.Attributes[name]
	}
	if found := s.Converted.Find(name); found != nil {
		return found.Given
	}
	return nil
}

func (e *evaluation) compareItems(cl *clause, list any) verdict {
	if cl.items != nil {
		cl = cl.items
	}
	best, isEmpty := incomparable, true
	for i := range host.Len(list) {
		item := host.Item(list, i)
		if item.IsNumber() {
			item = host.OfFloat(item.Float())
		}
		if item.IsScalar() {
			best, isEmpty = max(best, cl.compare(item)), false
		} else if item.Kind != host.Missing {
			e.env.Unusable(cl.attribute.name)
		}
		if best == passed {
			break
		}
	}
	if isEmpty {
		return failed
	}
	return best
}

func (cl *clause) compare(value host.Value) verdict {
	switch {
	case value.Kind != host.Text && cl.lenient:
		return verdictOf(cl.compareExactly(value) == passed || cl.passesAsText(value), true)
	case value.Kind == host.Text && cl.ignoreCase:
		return cl.compareInLowercase(value.Text)
	case cl.lenient:
		return verdictOf(cl.passesLeniently(value.Text), true)
	}
	return cl.compareExactly(value)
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

func (cl *clause) compareInLowercase(text string) verdict {
	text = operator.View(operator.AppendLowercase(make([]byte, 0, 1024), text))
	if cl.lenient {
		return verdictOf(cl.passesLeniently(text), true)
	}
	return cl.compareExactly(host.OfText(text))
}

func (cl *clause) passesLeniently(text string) bool {
	if cl.kind == testTime {
		return cl.compareTime(operator.ParseLenientInstant(text)) == passed
	}
	if cl.compareExactly(host.OfText(text)) == passed {
		return true
	}
	if number, ok := operator.ParseNumber(text); ok {
		return cl.compareExactly(host.OfFloat(number)) == passed
	}
	return (text == "true" || text == "false") && cl.compareExactly(host.OfBool(text == "true")) == passed
}

func (cl *clause) compareExactly(value host.Value) verdict {
	switch {
	case cl.kind == testTime:
		return cl.compareTime(instantOf(value))
	case value.Kind == host.Boolean:
		return verdictOf(cl.booleans&booleanBit(value) != 0, cl.booleans != 0)
	case value.Kind == host.Text && cl.kind == testVersion:
		return cl.compareVersion(value.Text)
	case value.Kind == host.Text && cl.kind == testNetwork:
		return verdictOf(cl.networks.Contains(value.Text))
	case value.Kind == host.Text:
		return verdictOf(cl.passesText(value.Text), cl.takesText)
	case cl.kind == testIn:
		_, found := slices.BinarySearch(cl.numbers, value.Float())
		return verdictOf(found, cl.takesNumbers)
	}
	return verdictOf(len(cl.numbers) > 0 && cl.orders.admit(cmp.Compare(value.Float(), cl.numbers[0])), cl.takesNumbers)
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
	}
	for i := range cl.automata {
		if cl.automata[i].Accepts(text) {
			return true
		}
	}
	return false
}

func (cl *clause) compareVersion(text string) verdict {
	version, ok := operator.ParseVersion(text, cl.lenient)
	if !ok || len(cl.versions) == 0 {
		return verdictOf(false, ok)
	}
	// Only semver_eq keeps several bounds.
	at := sort.Search(len(cl.versions)-1, func(i int) bool { return version.Compare(&cl.versions[i]) <= 0 })
	return verdictOf(cl.orders.admit(version.Compare(&cl.versions[at])), true)
}

func (cl *clause) compareTime(time operator.Instant, ok bool) verdict {
	return verdictOf(len(cl.times) > 0 && cl.orders.admit(time.Compare(cl.times[0])), ok)
}

func instantOf(value host.Value) (operator.Instant, bool) {
	if value.IsNumber() {
		return operator.InstantFromMillis(value.Float())
	}
	return operator.ParseInstant(value.Text)
}

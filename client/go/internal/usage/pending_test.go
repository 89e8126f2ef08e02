package usage

import (
	"reflect"
	"strconv"
	"testing"
)

var on = Key{Flag: "f", Result: Variant, Name: "on"}

func expectDue(t *testing.T, p *Pending, scope Scope, want ...Report) {
	t.Helper()
	if got := p.Due(scope); !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestEarlyReportsRepeatNoResult(t *testing.T) {
	p := NewPending()
	p.add(on, Problem{}, 1)
	p.Settle(p.Due(Unreported)[0], Counted)
	p.add(on, Problem{}, 2)
	expectDue(t, p, Unreported)
	expectDue(t, p, Everything, Report{Counts: []Entry{{on, 2}}})
}

func TestOnlyTheLastPartOfAGoodbyeCloses(t *testing.T) {
	p := NewPending()
	for n := range entriesMax + 1 {
		p.add(Key{Flag: strconv.Itoa(n), Result: Variant, Name: "on"}, Problem{}, 1)
	}
	parts := p.Due(Goodbye)
	if len(parts) != 2 || len(parts[0].Counts) != entriesMax || parts[0].Closing || !parts[1].Closing {
		t.Fatalf("got %d parts", len(parts))
	}
}

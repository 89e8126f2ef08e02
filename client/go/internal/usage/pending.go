package usage

const entriesMax = 2000 // per request

// Key names what an entry counts. Name is a variant or an attribute.
type Key struct {
	Flag     string   `json:"flag"`
	Result   Result   `json:"result"`
	Fallback Fallback `json:"default,omitempty"`
	Name     string   `json:"name,omitempty"`
}

// Entry is one count of a report.
type Entry struct {
	Key
	Count uint64 `json:"count"`
}

// reads is 0 for an attribute, whose reads another entry counts.
func (e Entry) reads() uint64 {
	if e.Result == MissingAttribute || e.Result == WrongAttributeType {
		return 0
	}
	return e.Count
}

// Report is the content of one request.
type Report struct {
	Counts  []Entry
	Lost    uint64
	Closing bool
}

// Scope says what is due.
type Scope uint8

// Unreported is the results that no early report has named. Goodbye is everything, and is sent even if that is nothing.
const (
	Unreported Scope = iota
	Everything
	Goodbye
)

// Outcome is what became of a report.
type Outcome uint8

// An Uncertain report may have been counted.
const (
	Counted Outcome = iota
	NotCounted
	Uncertain
)

// Pending is the counts that no node has. It belongs to one goroutine.
type Pending struct {
	counts   map[Key]uint64
	lost     uint64
	reported map[Key]bool // since the last report of everything
}

// NewPending starts empty.
func NewPending() *Pending { return &Pending{counts: map[Key]uint64{}, reported: map[Key]bool{}} }

func (p *Pending) add(key Key, problem Problem, count uint64) {
	p.counts[key] += count
	if problem.Result != 0 {
		p.counts[Key{Flag: key.Flag, Result: problem.Result, Name: problem.Attribute}] += count
	}
}

// Limit drops the unknown keys beyond the limit, and adds their reads to the lost ones.
func (p *Pending) Limit(isKnown func(flag string) bool) {
	kept := map[string]bool{}
	for key, count := range p.counts {
		switch {
		case key.Result == Bulk || kept[key.Flag] || isKnown(key.Flag):
		case len(kept) < unknownKeysMax:
			kept[key.Flag] = true
		default:
			p.lost += Entry{key, count}.reads()
			delete(p.counts, key)
		}
	}
}

// Due returns the reports to send, in order. Their counts stay pending until Settle.
func (p *Pending) Due(scope Scope) []Report {
	if scope != Unreported {
		clear(p.reported)
	}
	reports := []Report{{Counts: []Entry{}, Lost: p.lost}}
	for key, count := range p.counts {
		if p.reported[key] {
			continue
		}
		if len(reports[len(reports)-1].Counts) == entriesMax {
			reports = append(reports, Report{})
		}
		last := &reports[len(reports)-1]
		last.Counts = append(last.Counts, Entry{key, count})
	}
	if len(reports[0].Counts) == 0 && (scope == Unreported || scope == Everything && p.lost == 0) {
		return nil
	}
	reports[len(reports)-1].Closing = scope == Goodbye
	return reports
}

// Settle applies the outcome of a report. Nothing may be collected between Due and Settle.
func (p *Pending) Settle(report Report, outcome Outcome) {
	if outcome == NotCounted {
		return
	}
	if outcome == Counted {
		p.lost -= report.Lost
	}
	for _, entry := range report.Counts {
		if outcome == Uncertain {
			p.lost += entry.reads()
			// Repeating the count could double it, but the node must still learn that the flag is in use.
			p.counts[entry.Key] = 0
		} else {
			delete(p.counts, entry.Key)
			p.reported[entry.Key] = true
		}
	}
}

package eval

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pennon/internal/kit"
	"pennon/internal/rawjson"
)

const (
	anyHash  = `"00000000000000000000000000000001"`
	withBase = `"base":` + anyHash + `,`
)

func encode(value any) string {
	text, _ := json.Marshal(value)
	return string(text)
}

func userKeys(count int) []string {
	keys := make([]string, count)
	for i := range keys {
		keys[i] = fmt.Sprint("user-", i)
	}
	return keys
}

// stateWith takes the values of a clause, and then the lists of keys. The style varies the rest of a flag.
func stateWith(kind, base string, style int, lists ...string) []rawjson.Value {
	head := fmt.Sprintf(`{%s"kind":%q,"key":"k","hash":%s,"changed_at":1,"policy_at":1,`, base, kind, anyHash)
	when := `"when":[{"attribute":"id","op":"in","values":` + lists[0] + `}]`
	if kind == KindSegment {
		return []rawjson.Value{rawjson.Value(fmt.Sprintf(`%s"included":%s,"excluded":%s,"rules":[{%s}]}`, head, lists[1], lists[2], when))}
	}
	var targets []string
	for i, list := range lists[1:] {
		targets = append(targets, fmt.Sprintf(`{"variant":"v%d","subjects":%s}`, (i+style)%3, list))
	}
	return []rawjson.Value{rawjson.Value(fmt.Sprintf(`%s"config_at":1,"type":"number","variants":{"v0":%d,"v1":1,"v2":2},
		"off_variant":"v0","salt":"","on_stale":"serve","track":false,"archived":false,"enabled":%t,"prerequisites":[],
		"targets":[%s],"rules":[{"id":"r",%s,"serve":{"variant":"v1"}}],"default":{"variant":"v2"}}`,
		head, style, style != 9, strings.Join(targets, ","), when))}
}

func mustLoad(t testing.TB, states []rawjson.Value) *Snapshot {
	s, err := Load(1, states)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func answers(s *Snapshot, keys []string) (all []string) {
	for _, n := range s.nodes() {
		if n.unreadable != nil {
			all = append(all, n.unreadable.Error())
			continue
		}
		for _, key := range keys {
			e := evaluation{Subject: Subject{Key: key, Attributes: map[string]any{"id": key}}, env: &Env{}}
			if n.segment != nil {
				all = append(all, fmt.Sprint(e.inSegment(n)))
			} else {
				d, _ := n.Evaluate(e.Subject, e.env, nil)
				all = append(all, fmt.Sprint(d.Reason, d.Variant.Name, d.Variant.JSON))
			}
		}
	}
	return all
}

// editRandomly returns the list after an edit, and how a delta has it.
func editRandomly(random *rand.Rand, list, candidates []string) ([]string, string) {
	added, removed := []string{}, []string{}
	list = slices.Clone(list)
	key := candidates[random.IntN(len(candidates))]
	switch at := slices.Index(list, key); {
	case random.IntN(2) == 0:
	case at >= 0:
		list, removed = slices.Delete(list, at, at+1), []string{key}
	default:
		list, added = append(list, key), []string{key}
	}
	if len(list) < 4 && random.IntN(2) == 0 {
		return list, encode(list)
	}
	return list, encode(map[string]any{"add": added, "remove": removed, "count": len(list)})
}

func damage(random *rand.Rand, upsert rawjson.Value, key string) (rawjson.Value, error) {
	text := string(upsert)
	switch random.IntN(4) {
	case 0:
		text = strings.Replace(text, `"add":[]`, `"add":[`+encode(key)+`]`, 1)
		text = strings.Replace(text, `"remove":[]`, `"remove":[`+encode(key)+`]`, 1)
	case 1:
		text = strings.Replace(text, `["user-`, `["user-1`, 1)
	default:
		at := random.IntN(len(text))
		text = text[:at] + fmt.Sprint(random.IntN(10)) + text[at+1:]
	}
	return rawjson.Parse([]byte(text))
}

func checkAgainstFullCompilation(t *testing.T, s *Snapshot, upsert rawjson.Value, keys []string) {
	fresh := mustLoad(t, s.Sources())
	fresh.nodes()[0].keys.isEditable = false
	got, err := s.WithChanges([]rawjson.Value{upsert}, nil)
	want, wantErr := fresh.WithChanges([]rawjson.Value{upsert}, nil)
	if fmt.Sprint(err) != fmt.Sprint(wantErr) || err == nil && !slices.Equal(answers(got, keys), answers(want, keys)) {
		t.Fatalf("%s: differs from a full compilation; errors %v and %v", upsert, err, wantErr)
	}
}

func TestEditedSnapshotsAnswerAsLoadedOnes(t *testing.T) {
	keys := append(userKeys(16), "", "é", `a"b\`, "new", "<new>", "a-much-longer-key@example.com")
	for seed := range uint64(6) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			kind := []string{KindSegment, KindFlag}[seed%2]
			lists := [][]string{{"new"}, userKeys(640), {"user-1"}}
			load := func(style int) *Snapshot {
				var whole []string
				for _, list := range lists {
					whole = append(whole, encode(list))
				}
				return mustLoad(t, stateWith(kind, "", style, whole...))
			}
			const steps = 100
			s := load(0)
			expected := map[*Snapshot]*Snapshot{s: load(0)}
			shared := 0
			for step := range steps {
				edits := make([]string, len(lists))
				for i := range lists {
					lists[i], edits[i] = editRandomly(random, lists[i], keys)
				}
				if kind == KindFlag && step == 30 {
					lists, edits = append(lists, []string{"é"}), append(edits, `["é"]`)
				} else if step == 60 {
					lists, edits = lists[:3], edits[:3]
				}
				style := random.IntN(10)
				upserts := stateWith(kind, withBase, style, edits...)
				if damaged, err := damage(random, upserts[0], keys[step%len(keys)]); err == nil {
					checkAgainstFullCompilation(t, s, damaged, keys)
				}
				next, err := s.WithChanges(upserts, nil)
				if err != nil {
					t.Fatal(err)
				}
				table := next.nodes()[0].keys
				if reflect.ValueOf(table.loaded).Pointer() == reflect.ValueOf(s.nodes()[0].keys.loaded).Pointer() {
					shared++
				}
				if len(table.changed) > len(table.loaded)/keysPerChange {
					t.Fatalf("step %d: %d changed keys", step, len(table.changed))
				}
				s, expected[next] = next, load(style)
			}
			if shared < steps/2 || shared == steps {
				t.Errorf("%d of %d edits shared the table", shared, steps)
			}
			// Comparing only now also shows that no edit changed an older snapshot.
			document := func(s *Snapshot) any { return withSortedLists(kit.Decode[any](t, []byte(s.Sources()[0]))) }
			for got, want := range expected {
				if !slices.Equal(answers(got, keys), answers(want, keys)) || !reflect.DeepEqual(document(got), document(want)) {
					t.Fatalf("got %v, want %v, or the JSON differs", answers(got, keys), answers(want, keys))
				}
			}
		})
	}
}

func TestUnusualListsAreEditedAsInAFullCompilation(t *testing.T) {
	keys := userKeys(640)
	const removal = `{"add":[],"remove":["user-1"],"count":640}`
	repeating := mustLoad(t, stateWith(KindFlag, "", 0, `["x"]`, encode(append(keys, "user-1"))))
	checkAgainstFullCompilation(t, repeating, stateWith(KindFlag, withBase, 0, `["x"]`, removal)[0], keys)

	lists := append([]string{`["x"]`, encode(userKeys(641))}, strings.Fields(strings.Repeat(`["user-1"] `, 41))...)
	many := mustLoad(t, stateWith(KindFlag, "", 0, lists...))
	lists[1] = removal
	checkAgainstFullCompilation(t, many, stateWith(KindFlag, withBase, 0, lists...)[0], keys)
}

func withAddedKeys(t testing.TB, s *Snapshot, values string, added ...string) *Snapshot {
	edit := fmt.Sprintf(`{"add":%s,"remove":[],"count":%d}`, encode(added), s.Flag("k").keys.counts[0]+len(added))
	next, err := s.WithChanges(stateWith(KindFlag, withBase, 0, values, edit), nil)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func TestEditsKeepNoOlderStateInMemory(t *testing.T) {
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	values := encode([]string{strings.Repeat("x", 50_000)})
	s := mustLoad(t, stateWith(KindFlag, "", 0, values, encode(userKeys(10_000))))
	before := heap()
	for i := range 100 {
		s = withAddedKeys(t, s, values, fmt.Sprint("new-", i))
	}
	if growth := heap() - before; growth > 1<<20 {
		t.Errorf("the heap grew by %d bytes", growth)
	}
	runtime.KeepAlive(s)
}

func TestLookupsInAnEditedTableDoNotAllocate(t *testing.T) {
	s := mustLoad(t, stateWith(KindFlag, "", 0, `["x"]`, encode(userKeys(640))))
	flag := withAddedKeys(t, s, `["x"]`, "new").Flag("k")
	env := &Env{}
	for _, key := range []string{"new", "user-1", "absent"} {
		if count := testing.AllocsPerRun(10, func() { flag.Evaluate(Subject{Key: key}, env, nil) }); count != 0 {
			t.Errorf("%s: %v allocations", key, count)
		}
	}
}

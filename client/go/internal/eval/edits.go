package eval

import (
	"errors"
	"fmt"
	"strings"
	"sync"

	"pennon/internal/rawjson"
)

// eachItem stands for all items of an array in a path.
const eachItem = "*"

// These paths say where a state can have "List edits" (docs/internals/streams.md).
var (
	keyPaths   = [][]string{{"included"}, {"excluded"}, {"targets", eachItem, "subjects"}}
	valuesPath = []string{"rules", eachItem, "when", eachItem, "values"}
)

// compileUpsert compiles a complete state, or an edit of one that the snapshot has.
func (s *Snapshot) compileUpsert(upsert rawjson.Value) (*state, error) {
	var r rawjson.Reader
	fields := r.Object(rawjson.Field{Name: "upserts", Value: upsert})
	baseField := fields.Take("base")
	if baseField.Value == "" {
		if r.Err != nil {
			return nil, r.Err
		}
		return compile(upsert, nil)
	}
	upsert = rawjson.Object(fields)
	key := Key{r.Text(fields.Take("kind")), r.Text(fields.Take("key"))}
	base := s.node(key)
	if hash := ReadDigest(&r, baseField); base == nil || base.hash != hash {
		return nil, fmt.Errorf("the edit of %s has another base", key)
	}
	if shared := compileSharingKeys(upsert, base.state); shared != nil && r.Err == nil {
		return shared, nil
	}
	for _, path := range keyPaths {
		upsert = edit(&r, upsert, base.json(), path)
	}
	upsert = edit(&r, upsert, base.json(), valuesPath)
	if r.Err != nil {
		return nil, fmt.Errorf("the edit of %s: %w", key, r.Err)
	}
	return compile(upsert, nil)
}

// compileSharingKeys applies an edit without rebuilding the base's table of keys. It returns nil if anything is
// unusual, so that only the full compilation decides what is invalid.
func compileSharingKeys(upsert rawjson.Value, base *state) *state {
	if base.unreadable != nil || base.keys == nil || !base.keys.isEditable {
		return nil
	}
	var r rawjson.Reader
	upsert = edit(&r, upsert, `{"rules":`+base.ruleSource+`}`, valuesPath)
	s, err := compile(upsert, base.keys)
	if r.Err != nil || err != nil || s.unreadable != nil {
		return nil
	}
	s.expand = sync.OnceValue(s.withWholeLists)
	return s
}

// withWholeLists inserts the lists last, because replace would scan and copy them many times.
func (s *state) withWholeLists() rawjson.Value {
	outline := s.source
	var replacements []string
	for _, path := range keyPaths {
		outline = replace(outline, "", path, func(_, _ rawjson.Value) rawjson.Value {
			list := len(replacements) / 2
			placeholder := fmt.Sprintf("\"\x00%d\"", list) // Valid JSON has no NUL byte.
			replacements = append(replacements, placeholder, string(s.keys.listJSON(list)))
			return rawjson.Value(placeholder)
		})
	}
	var out strings.Builder
	strings.NewReplacer(replacements...).WriteString(&out, string(outline)) // A Builder never fails.
	return rawjson.Value(out.String())
}

func edit(r *rawjson.Reader, value, base rawjson.Value, path []string) rawjson.Value {
	return replace(value, base, path, func(list, base rawjson.Value) rawjson.Value {
		if list.IsObject() {
			return editList(r, list, base)
		}
		return list
	})
}

// replace copies value, and converts what it has at a path. The function also gets what base has there.
func replace(value, base rawjson.Value, path []string, convert func(value, base rawjson.Value) rawjson.Value) rawjson.Value {
	switch {
	case len(path) == 0:
		return convert(value, base)
	case path[0] == eachItem && value.IsArray():
		items, bases := value.Items(), base.Items()
		bases = append(bases, make([]rawjson.Value, max(0, len(items)-len(bases)))...)
		for i := range items {
			items[i] = replace(items[i], bases[i], path[1:], convert)
		}
		return rawjson.Array(items)
	default:
		fields := value.Fields()
		for i := range fields {
			if fields[i].Name == path[0] {
				fields[i].Value = replace(fields[i].Value, base.Get(path[0]), path[1:], convert)
				return rawjson.Object(fields)
			}
		}
	}
	return value
}

var errEditMismatch = errors.New("it does not fit the list that the client has")

type listEdit struct {
	added, removed []string
	count          uint64 // the length of the result
}

func readListEdit(r *rawjson.Reader, value rawjson.Value) listEdit {
	fields := rawjson.Members(value.Fields())
	change := listEdit{r.Texts(fields.Take("add")), r.Texts(fields.Take("remove")), r.Version(fields.Take("count"))}
	r.Done(fields)
	return change
}

func editList(r *rawjson.Reader, value, base rawjson.Value) rawjson.Value {
	change := readListEdit(r, value)
	added, removed := change.added, change.removed
	isAdded := make(map[string]bool, len(added)+len(removed))
	for _, key := range removed {
		isAdded[key] = false
	}
	for _, key := range added {
		isAdded[key] = true
	}
	items := r.Items(rawjson.Field{Name: "base", Value: base})
	kept := items[:0]
	for _, item := range items {
		if adds, isEdited := isAdded[r.Text(rawjson.Field{Name: "base", Value: item})]; adds || !isEdited {
			kept = append(kept, item)
			if adds {
				r.Fail("%w", errEditMismatch)
			}
		}
	}
	if len(isAdded) != len(added)+len(removed) || len(items)-len(kept) != len(removed) || uint64(len(kept)+len(added)) != change.count {
		r.Fail("%w", errEditMismatch)
	}
	for _, key := range added {
		kept = append(kept, rawjson.Quote(key))
	}
	return rawjson.Array(kept)
}

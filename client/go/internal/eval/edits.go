package eval

import (
	"errors"
	"fmt"

	"pennon/internal/rawjson"
)

// eachItem stands for all items of an array in a path.
const eachItem = "*"

// editable lists where a state can have "List edits" (docs/streams.md).
var editable = [][]string{
	{"included"},
	{"excluded"},
	{"targets", eachItem, "subjects"},
	{"rules", eachItem, "when", eachItem, "values"},
}

// withEdits returns the complete state that an upsert stands for.
func (s *Snapshot) withEdits(upsert rawjson.Value) (rawjson.Value, error) {
	var r rawjson.Reader
	fields := r.Object(rawjson.Field{Name: "upserts", Value: upsert})
	baseField := fields.Take("base")
	if baseField.Value == "" {
		return upsert, r.Err
	}
	upsert = rawjson.Object(fields)
	key := Key{r.Text(fields.Take("kind")), r.Text(fields.Take("key"))}
	base := s.node(key)
	if hash := ReadDigest(&r, baseField); base == nil || base.hash != hash {
		return "", fmt.Errorf("the edit of %s has another base", key)
	}
	for _, path := range editable {
		upsert = edit(&r, upsert, base.source, path)
	}
	if r.Err != nil {
		return "", fmt.Errorf("the edit of %s: %w", key, r.Err)
	}
	return upsert, nil
}

func edit(r *rawjson.Reader, value, base rawjson.Value, path []string) rawjson.Value {
	switch {
	case len(path) == 0 && value.IsObject():
		return editList(r, value, base)
	case len(path) == 0:
	case path[0] == eachItem && value.IsArray():
		items, bases := value.Items(), base.Items()
		bases = append(bases, make([]rawjson.Value, max(0, len(items)-len(bases)))...)
		for i := range items {
			items[i] = edit(r, items[i], bases[i], path[1:])
		}
		return rawjson.Array(items)
	default:
		fields := value.Fields()
		for i := range fields {
			if fields[i].Name == path[0] {
				fields[i].Value = edit(r, fields[i].Value, base.Get(path[0]), path[1:])
				return rawjson.Object(fields)
			}
		}
	}
	return value
}

var errEditMismatch = errors.New("it does not fit the list that the client has")

func editList(r *rawjson.Reader, change, base rawjson.Value) rawjson.Value {
	fields := rawjson.Members(change.Fields())
	added, removed := r.Texts(fields.Take("add")), r.Texts(fields.Take("remove"))
	count := r.Version(fields.Take("count"))
	r.Done(fields)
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
	if len(isAdded) != len(added)+len(removed) || len(items)-len(kept) != len(removed) || uint64(len(kept)+len(added)) != count {
		r.Fail("%w", errEditMismatch)
	}
	for _, key := range added {
		kept = append(kept, rawjson.Quote(key))
	}
	return rawjson.Array(kept)
}

package eval

import (
	"encoding/binary"
	"maps"
	"math/bits"
	"slices"
	"strings"

	"pennon/internal/rawjson"
)

const (
	// A table is rebuilt when more than one key in keysPerChange differs from the loaded ones.
	keysPerChange    = 64
	editableListsMax = 32
)

// keyTable indexes the lists of subject keys of one state: included and excluded, or a flag's targets.
// It never changes once it is built. An edit makes another table, which shares loaded and sources.
type keyTable struct {
	loaded  map[string]membership
	changed map[string]membership // overrides loaded
	filter  []uint64              // has a bit set for each key of changed, so that most lookups skip that map
	sources []rawjson.Value       // the lists as they were loaded
	counts  []int                 // their current lengths
	// isEditable is false for a small table, and if a list repeats a key or has no bit in membership.
	isEditable bool
}

// membership says which lists have a key.
type membership struct {
	lists uint32 // a bit for each
	last  uint32 // the position of the last one, from 1
}

// loadKeys returns nil if there are no keys.
func loadKeys(sources []rawjson.Value, lists [][]string) *keyTable {
	t := &keyTable{sources: sources}
	total := 0
	for _, keys := range lists {
		t.counts = append(t.counts, len(keys))
		total += len(keys)
	}
	if total == 0 {
		return nil
	}
	t.loaded = make(map[string]membership, total)
	t.isEditable = total >= keysPerChange && len(lists) <= editableListsMax
	for list, keys := range lists {
		for _, key := range keys {
			before := t.loaded[key]
			t.isEditable = t.isEditable && !before.has(list)
			t.loaded[key] = membership{before.lists | 1<<list, uint32(list + 1)}
		}
	}
	return t
}

func (m membership) has(list int) bool { return m.lists&(1<<list) != 0 }

// find returns the position of the last list that has a key, or -1.
func (t *keyTable) find(key string) int {
	if len(t.filter) > 0 {
		if word, bit := t.filterBit(key); t.filter[word]&bit != 0 {
			return int(t.current(key).last) - 1
		}
	}
	return int(t.loaded[key].last) - 1
}

func (t *keyTable) current(key string) membership {
	if m, ok := t.changed[key]; ok {
		return m
	}
	return t.loaded[key]
}

// filterBit hashes only the ends of a key, which is cheap. A collision just costs a lookup in changed.
func (t *keyTable) filterBit(key string) (word, bit uint64) {
	var hash uint64
	if len(key) >= 8 {
		hash = firstWord(key)*prime64a + firstWord(key[len(key)-8:])
	} else {
		for i := range len(key) {
			hash = hash<<8 | uint64(key[i])
		}
	}
	hash = (hash ^ hash>>32) * prime64b
	position, _ := bits.Mul64(hash, uint64(len(t.filter))*64)
	return position / 64, 1 << (position % 64)
}

func firstWord(text string) uint64 { return binary.LittleEndian.Uint64([]byte(text[:8])) }

// edited takes each list either whole or as an edit. It returns nil if one is invalid, or the table must be rebuilt.
func (t *keyTable) edited(lists []rawjson.Value) *keyTable {
	if len(lists) != len(t.counts) {
		return nil
	}
	next := *t
	next.counts = slices.Clone(t.counts)
	next.changed = make(map[string]membership, len(t.changed))
	maps.Copy(next.changed, t.changed)
	for list, value := range lists {
		var r rawjson.Reader
		var change listEdit
		if value.IsObject() {
			change = readListEdit(&r, value)
			if slices.ContainsFunc(change.added, func(key string) bool { return t.current(key).has(list) }) {
				return nil
			}
		} else {
			change.removed = r.Texts(rawjson.Field{Value: t.listJSON(list)})
			change.added = r.Texts(rawjson.Field{Value: value})
			change.count = uint64(len(change.added))
		}
		next.counts[list] += len(change.added) - len(change.removed)
		if r.Err != nil || uint64(next.counts[list]) != change.count {
			return nil
		}
		if !next.set(list, change.removed, false) || !next.set(list, change.added, true) {
			return nil
		}
	}
	next.filter = make([]uint64, len(next.changed)) // At most one bit in 64 is set.
	for key := range next.changed {
		word, bit := next.filterBit(key)
		next.filter[word] |= bit
	}
	return &next
}

// set adds or removes keys while the table is built. It fails if that changes nothing for a key, or too much in all.
func (t *keyTable) set(list int, keys []string, isMember bool) bool {
	for _, key := range keys {
		before := t.current(key)
		if lists := before.lists ^ 1<<list; lists == t.loaded[key].lists {
			delete(t.changed, key)
		} else {
			// Without the copy, the key would keep the source of its edit in memory.
			t.changed[strings.Clone(key)] = membership{lists, uint32(bits.Len32(lists))}
		}
		if before.has(list) == isMember || len(t.changed) > len(t.loaded)/keysPerChange {
			return false
		}
	}
	return true
}

// listJSON returns the current keys of a list.
func (t *keyTable) listJSON(list int) rawjson.Value {
	var added []rawjson.Value
	removed := map[string]bool{}
	for key, m := range t.changed {
		switch wasMember := t.loaded[key].has(list); {
		case m.has(list) && !wasMember:
			added = append(added, rawjson.Quote(key))
		case !m.has(list) && wasMember:
			removed[key] = true
		}
	}
	slices.Sort(added)
	return t.sources[list].EditTexts(removed, added)
}

// keyList reads the state's next list of subject keys.
func (c *compiler) keyList(f rawjson.Field) {
	c.keySources = append(c.keySources, f.Value)
	if c.baseKeys == nil {
		c.keyLists = append(c.keyLists, c.Texts(f))
	}
}

// keyTable indexes the lists that keyList has read.
func (c *compiler) keyTable() *keyTable {
	if c.baseKeys == nil {
		return loadKeys(c.keySources, c.keyLists)
	}
	table := c.baseKeys.edited(c.keySources)
	if table == nil {
		c.Fail("the table of keys must be rebuilt")
	}
	return table
}

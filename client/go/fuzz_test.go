package pennon

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"

	"pennon/internal/eval"
	"pennon/internal/kit"
	"pennon/internal/rawjson"
	"pennon/internal/session"
	"pennon/internal/wire"
)

// FuzzDecoders reads the input as a state, as an edit of a state, and as a stream. What is accepted must evaluate
// without a panic, and must be stored as JSON that loads again.
func FuzzDecoders(f *testing.F) {
	for _, theme := range []string{"format-2.json", "experiments.json", "segments.json"} {
		for i, state := range loadTheme(f, theme).States {
			if i%3 == 0 && len(state) < 2000 {
				f.Add([]byte(state), "1.2.3-rc.1")
			}
		}
	}
	edits := kit.Load[struct {
		Cases []struct{ Base, Upsert json.RawMessage }
	}](f, "edits.json").Cases
	f.Add([]byte(edits[0].Upsert), "2030-01-01T00:00+01")
	f.Add(fmt.Appendf(nil, "event: snapshot\ndata: {\"open_ms\":0,\"fresh_age_ms\":0,\"version\":1,\"digest\":%q,\"states\":[%s]}\n\n",
		digest(1), flagState("f", 1, nil)), "::ffff:1.2.3.4")

	f.Fuzz(func(t *testing.T, data []byte, attribute string) {
		c, _ := offline(t, edits[0].Base)
		base := c.snapshot()
		exercise := func(snapshot *eval.Snapshot, err error) {
			if err != nil {
				return
			}
			c.shared.Held.Store(session.Fixed(snapshot, true, 0))
			c.AllFlags(Subject{attribute, object{"a": attribute, "value": attribute, "plan": []any{attribute, 1}}})
			again, err := eval.Load(1, must(rawjson.Parse([]byte(rawjson.Array(snapshot.Sources())))).Items())
			expect(t, err, nil)
			expect(t, again.ChangedSince(snapshot), nil)
		}
		if state, err := rawjson.Parse(data); err == nil {
			exercise(eval.Load(1, []rawjson.Value{state}))
			hash := eval.ReadDigest(&rawjson.Reader{}, rawjson.Field{Value: state.Get("hash")})
			exercise(base.Apply(&eval.Delta{From: 1, To: 2, Upserts: []rawjson.Value{state}, Digest: hash}))
		}
		if name, data, err := wire.NewEventReader(bytes.NewReader(data), 4096).Next(); err == nil {
			if m, _ := wire.DecodeEvent(name, data); m != nil {
				exercise(eval.Load(m.Version, m.States))
			}
		}
	})
}

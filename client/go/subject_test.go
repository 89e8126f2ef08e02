package pennon

import (
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"pennon/internal/kit"
)

type (
	textForm struct{ text string }
	jsonForm struct{ value any }
	uuid     [16]byte
	plan     string
	tier     int
	org      struct {
		Plan  any `json:"plan"`
		Seats any `json:"seats,omitempty"`
	}
	panicking struct{}
	failing   struct{}
)

func (f textForm) String() string               { return f.text }
func (f jsonForm) MarshalJSON() ([]byte, error) { return json.Marshal(f.value) }
func (t tier) String() string                   { return [...]string{"free", "pro"}[t] }
func (panicking) String() string                { panic("no text") }
func (failing) MarshalText() ([]byte, error)    { return nil, errors.New("no text") }

func (u uuid) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:]), nil
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// native builds the Go value for JSON with the tags of host-values.json.
func native(t *testing.T, value any) any {
	switch typed := value.(type) {
	case json.Number:
		if strings.ContainsAny(string(typed), ".eE") {
			return must(typed.Float64())
		}
		return tagged(t, "$int", string(typed))
	case []any:
		items := make([]any, len(typed))
		for i, item := range typed {
			items[i] = native(t, item)
		}
		return items
	case object:
		fields := object{}
		for name, field := range typed {
			if strings.HasPrefix(name, "$") && name != "$now" {
				return tagged(t, name, field)
			}
			fields[name] = native(t, field)
		}
		return fields
	}
	return value
}

func tagged(t *testing.T, tag string, value any) any {
	text, _ := value.(string)
	switch tag {
	case "$int":
		switch integer, _ := new(big.Int).SetString(text, 10); {
		case integer.IsInt64():
			return integer.Int64()
		case integer.IsUint64():
			return integer.Uint64()
		default:
			return integer
		}
	case "$float":
		return must(strconv.ParseFloat(text, 64))
	case "$decimal":
		decimal, _ := new(big.Rat).SetString(text)
		return decimal
	case "$bytes":
		return must(hex.DecodeString(text))
	case "$time":
		return must(time.Parse(time.RFC3339, text))
	case "$uuid":
		return uuid(must(hex.DecodeString(strings.ReplaceAll(text, "-", ""))))
	case "$enum":
		return plan(text)
	case "$text":
		return textForm{text}
	case "$json":
		return jsonForm{value}
	case "$record":
		fields := native(t, value).(object)
		return &org{fields["plan"], fields["seats"]}
	case "$map":
		entries := map[any]any{}
		for _, entry := range native(t, value).([]any) {
			entries[entry.([]any)[0]] = entry.([]any)[1]
		}
		return entries
	case "$set":
		set := map[any]struct{}{}
		for _, item := range native(t, value).([]any) {
			set[item] = struct{}{}
		}
		return set
	case "$opaque":
		return func() {}
	}
	t.Fatalf("unknown tag %s", tag)
	return nil
}

type hostValues struct {
	Keys []struct {
		Why, Key string
		Value    any
		Usable   bool
	}
	Attributes []struct {
		Why               string
		Value, Attributes object
		Ignored           []string
	}
}

func TestKeyVectors(t *testing.T) {
	vectors := kit.Load[hostValues](t, "host-values.json").Keys
	expect(t, len(vectors) > 0, true)
	for _, want := range vectors {
		if key, err := KeyOf(native(t, want.Value)); key != want.Key || (err == nil) != want.Usable {
			t.Errorf("%s: got %q, %v", want.Why, key, err)
		}
	}
}

// observe evaluates rules that together reveal an attribute: its presence, its bucket, and which values it equals.
func observe(t *testing.T, c *Client, name string, candidates []any, attributes object) (seen []any) {
	rollout := object{"bucket_by": name, "algorithm": "murmur3-v1", "salt": "", "weights": []any{object{"variant": "on", "weight": 1 << 30}}}
	policies := []object{
		when(object{"attribute": name, "op": "exists"}),
		{"default": object{"rollout": rollout}},
		when(clause(name, "in", "nothing equals this")),
	}
	for _, candidate := range candidates {
		policies = append(policies, when(clause(name, "in", candidate)))
	}
	for _, policy := range policies {
		publish(t, c, 1, flagState("f", 1, policy))
		d := c.Details("f", Subject{"ada", attributes})
		expect(t, d.Detail != "NEEDS_UPGRADE", true)
		converted := c.For(Subject{"ada", attributes}).Details("f")
		expect(t, []any{converted.Variant, converted.Bucket}, []any{d.Variant, d.Bucket})
		seen = append(seen, d.Variant, d.Bucket)
	}
	return seen
}

func TestAttributeVectors(t *testing.T) {
	vectors := kit.Load[hostValues](t, "host-values.json").Attributes
	expect(t, len(vectors) > 0, true)
	for _, want := range vectors {
		t.Run(want.Why, func(t *testing.T) {
			c, log := offline(t)
			names, candidates := append([]string{}, want.Ignored...), []any{"x", "nested", "other"}
			for name, value := range want.Attributes {
				names = append(names, name)
				items, isList := value.([]any)
				if !isList {
					items = []any{value}
				}
				candidates = append(candidates, items...)
			}
			for name := range want.Value {
				names = append(names, name)
			}
			for _, name := range names {
				expect(t, observe(t, c, name, candidates, native(t, want.Value).(object)), observe(t, c, name, candidates, want.Attributes))
			}
			expect(t, log.count("attribute="), len(want.Ignored))
			for _, name := range want.Ignored {
				expect(t, log.count("attribute="+name+"\n"), 1)
			}
		})
	}
}

func TestGoValues(t *testing.T) {
	type base struct{ ID int }
	type user struct {
		*base
		Org    org
		Hidden string `json:"-"`
		secret string
	}
	text, pro := "pro", tier(1)
	cycle := object{"plan": "pro"}
	cycle["a"], cycle["a.a"] = cycle, cycle
	var endless any
	endless = &endless
	for _, one := range []struct {
		name   string
		value  any
		equals any // nil if the attribute is missing
	}{
		{"v", &text, "pro"},
		{"v", (*string)(nil), nil},
		{"v", (*time.Time)(nil), nil},
		{"v", pro, "pro"},
		{"v", &pro, "pro"},
		{"v", []tier{0, 1}, "pro"},
		{"v", []plan{"pro"}, "pro"},
		{"v", []*string{nil, &text}, "pro"},
		{"v", [2]int16{1, 2}, 2},
		{"v", uint8(7), 7},
		{"v", float32(1.5), 1.5},
		{"v", float32(0.1), 0.1},
		{"v", []float32{0.1}, 0.1},
		{"v", sql.NullString{String: "pro", Valid: true}, "pro"},
		{"v", &sql.NullInt64{Int64: 7, Valid: true}, 7},
		{"v", sql.NullTime{Time: time.UnixMilli(7), Valid: true}, 7},
		{"v", sql.NullString{}, nil},
		{"v", big.NewFloat(1.5), 1.5},
		{"v", net.IPv4(10, 0, 0, 1), "10.0.0.1"},
		{"v", netip.MustParseAddr("::1"), "::1"},
		{"v", "a\xffb", "a\ufffdb"},
		{"v", panicking{}, nil},
		{"v", failing{}, nil},
		{"v", make(chan int), nil},
		{"v", endless, nil},
		{"v.plan", endless, nil},
		{"v.plan", map[string]string{"plan": "pro"}, "pro"},
		{"v.plan", map[plan]tier{"plan": 1}, "pro"},
		{"v.Org.plan", user{Org: org{Plan: "pro"}}, "pro"},
		{"v.ID", user{base: &base{7}}, 7},
		{"v.ID", user{}, nil},
		{"v.Hidden", user{Hidden: "x"}, nil},
		{"v.secret", user{secret: "x"}, nil},
		{"v.a.a.plan", cycle, "pro"},
		{"v" + strings.Repeat(".a", 120) + ".none", cycle, nil},
	} {
		policy := when(clause(one.name, "in", one.equals))
		if one.equals == nil {
			policy = when(object{"attribute": one.name, "op": "exists", "negate": true})
		}
		c, _ := offline(t, flagState("f", 1, policy))
		if subject := (Subject{Attributes: object{"v": one.value}}); !c.IsEnabled("f", subject) || !c.For(subject).IsEnabled("f") {
			t.Errorf("%.20s of a %T is not %v", one.name, one.value, one.equals)
		}
	}
}

// message has the methods of a generated protobuf message.
type message struct {
	Value string `json:"value,omitempty"`
}

func (*message) ProtoMessage()    {}
func (m *message) String() string { return fmt.Sprintf("value:%q", m.Value) }

func TestAProtobufMessageIsNotItsDebugText(t *testing.T) {
	c, log := offline(t,
		flagState("whole", 1, when(object{"attribute": "plan", "op": "exists"})),
		flagState("field", 1, when(clause("plan.value", "in", "pro"))),
	)
	subject := Subject{Attributes: object{"plan": &message{"pro"}}}
	expect(t, []bool{c.IsEnabled("whole", subject), c.IsEnabled("field", subject)}, []bool{false, true})
	expect(t, log.count("attribute=plan\n"), 1)
	_, err := KeyOf(&message{"ada"})
	expect(t, err != nil, true)
}

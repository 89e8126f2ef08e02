// Package host reads Go values as attributes, by the rule that all clients share (client/conformance).
//
// An evaluation converts only the attributes that its rules name, unless it gets [Attributes].
package host

import (
	"bytes"
	"database/sql/driver"
	"encoding"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"pennon/internal/operator"
)

// depthMax bounds nested records and chains of pointers.
const depthMax = 16

// Kind is the type of a Value.
type Kind uint8

// The kinds up to Record count as a missing attribute.
const (
	Missing Kind = iota
	Unusable
	Record
	List
	Text
	Boolean
	Float
	Unsigned
	Negative
)

// Value is an attribute, or an item of a list.
type Value struct {
	Kind Kind
	bits uint64
	Text string
}

// OfText makes a Value.
func OfText(text string) Value { return Value{Kind: Text, Text: text} }

// Valid replaces each byte that is not UTF-8 with U+FFFD.
func Valid(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return string([]rune(text))
}

// OfBool makes a Value.
func OfBool(value bool) Value {
	if value {
		return Value{Kind: Boolean, bits: 1}
	}
	return Value{Kind: Boolean}
}

// OfFloat makes a Value. NaN and infinity are unusable.
func OfFloat(number float64) Value {
	if math.IsNaN(number) || math.IsInf(number, 0) {
		return Value{Kind: Unusable}
	}
	return Value{Kind: Float, bits: math.Float64bits(number)}
}

// OfInt makes a Value.
func OfInt(number int64) Value {
	if number < 0 {
		return Value{Kind: Negative, bits: -uint64(number)}
	}
	return Value{Kind: Unsigned, bits: uint64(number)}
}

// IsPresent reports whether rules can see the value.
func (v Value) IsPresent() bool { return v.Kind >= List }

// IsScalar reports whether the value is a text, a boolean or a number.
func (v Value) IsScalar() bool { return v.Kind >= Text }

// IsNumber reports whether Float applies.
func (v Value) IsNumber() bool { return v.Kind >= Float }

// Bool returns the value of a Boolean.
func (v Value) Bool() bool { return v.bits != 0 }

// Float returns the nearest float64 of a number.
func (v Value) Float() float64 {
	if v.Kind == Float {
		return math.Float64frombits(v.bits)
	}
	return operator.Integer{Magnitude: v.bits, Negative: v.Kind == Negative}.Float()
}

// Integer returns the exact value of a whole number.
func (v Value) Integer() (operator.Integer, bool) {
	if v.Kind == Float {
		whole, ok := operator.Whole(v.Float())
		return operator.Signed(whole), ok
	}
	return operator.Integer{Magnitude: v.bits, Negative: v.Kind == Negative}, v.IsNumber()
}

// Read converts a Go value. For a List it also returns the slice or array to pass to Len and Item.
func Read(raw any) (value Value, list any) {
	switch typed := raw.(type) {
	case nil:
		return Value{}, nil
	case string:
		return OfText(Valid(typed)), nil
	case bool:
		return OfBool(typed), nil
	case int:
		return OfInt(int64(typed)), nil
	case int64:
		return OfInt(typed), nil
	case float64:
		return OfFloat(typed), nil
	case []string, []any:
		return Value{Kind: List}, raw
	case map[string]any:
		return Value{Kind: Record}, nil
	}
	return readOther(raw, 0)
}

func readOther(raw any, depth int) (Value, any) {
	reflected := reflect.ValueOf(raw)
	if raw == nil || reflected.Kind() == reflect.Pointer && reflected.IsNil() {
		return Value{}, nil
	}
	switch typed := raw.(type) {
	case time.Time:
		return OfInt(typed.UnixMilli()), nil
	case *time.Time:
		return OfInt(typed.UnixMilli()), nil
	case json.Number:
		return ParseNumber(string(typed)), nil
	case []byte:
		if !utf8.Valid(typed) {
			return Value{Kind: Unusable}, nil
		}
		return OfText(operator.View(typed)), nil
	case bigNumber, decimalNumber, json.Marshaler, encoding.TextMarshaler, fmt.Stringer, driver.Valuer:
		return Read(ownForm(raw))
	}
	switch kind := reflected.Kind(); {
	case kind == reflect.Pointer && depth < depthMax:
		if value := readBasic(reflected.Elem()); value.IsScalar() && reflected.NumMethod() == 0 {
			return value, nil
		}
		return readOther(reflected.Elem().Interface(), depth+1)
	case kind == reflect.Slice, kind == reflect.Array:
		return Value{Kind: List}, raw
	case kind == reflect.Map && isSet(reflected.Type()):
		return Value{Kind: List}, members(reflected)
	case kind == reflect.Map && hasUsableKeys(reflected), kind == reflect.Struct && len(fieldsOf(reflected.Type())) > 0:
		return Value{Kind: Record}, nil
	}
	return readBasic(reflected), nil
}

func readBasic(value reflect.Value) Value {
	switch {
	case value.Kind() == reflect.String:
		return OfText(Valid(value.String()))
	case value.Kind() == reflect.Bool:
		return OfBool(value.Bool())
	case value.CanInt():
		return OfInt(value.Int())
	case value.CanUint():
		return Value{Kind: Unsigned, bits: value.Uint()}
	case value.Kind() == reflect.Float32:
		// float32(19.99) means 19.99, not 19.989999771118164.
		var digits [32]byte
		number, _ := strconv.ParseFloat(string(strconv.AppendFloat(digits[:0], value.Float(), 'g', -1, 32)), 64)
		return OfFloat(number)
	case value.CanFloat():
		return OfFloat(value.Float())
	}
	return Value{Kind: Unusable}
}

// ParseNumber reads a number. An integer literal is exact if it fits 64 bits.
func ParseNumber(text string) Value {
	number, ok := operator.ParseNumber(text)
	if !ok {
		return Value{Kind: Unusable}
	}
	if !isIntegerLiteral(text) {
		return OfFloat(number)
	}
	if text[0] == '-' {
		if signed, err := strconv.ParseInt(text, 10, 64); err == nil {
			return OfInt(signed)
		}
	} else if unsigned, err := strconv.ParseUint(text, 10, 64); err == nil {
		return Value{Kind: Unsigned, bits: unsigned}
	}
	return OfFloat(number)
}

func isIntegerLiteral(text string) bool {
	digits := strings.TrimPrefix(text, "-")
	return digits != "" && strings.Trim(digits, "0123456789") == ""
}

// These are the conversions of math/big and of the common decimal packages.
type (
	decimalNumber interface{ Float64() (float64, bool) }
	bigNumber     interface {
		Float64() (float64, big.Accuracy)
	}
)

// unusable stands for the form of a value whose method failed.
type unusable struct{}

// ownForm calls the application's method. Reading the result does not call that method again.
func ownForm(raw any) (form any) {
	defer func() {
		if recover() != nil {
			form = unusable{}
		}
	}()
	switch typed := raw.(type) {
	case *big.Int:
		return json.Number(typed.String())
	case bigNumber:
		number, _ := typed.Float64()
		return exactForm(fmt.Sprintf("%f", raw), number)
	case decimalNumber:
		number, _ := typed.Float64()
		return exactForm(fmt.Sprint(raw), number)
	case json.Marshaler:
		if text, err := typed.MarshalJSON(); err == nil {
			decoder := json.NewDecoder(bytes.NewReader(text))
			decoder.UseNumber()
			if decoder.Decode(&form) == nil {
				return form
			}
		}
	case encoding.TextMarshaler:
		if text, err := typed.MarshalText(); err == nil {
			return text
		}
	case interface{ ProtoMessage() }: // Its String method returns debug text.
	case fmt.Stringer:
		return typed.String()
	case driver.Valuer:
		value, err := typed.Value()
		if _, isEndless := value.(driver.Valuer); err == nil && !isEndless {
			return value
		}
	}
	return unusable{}
}

// exactForm keeps all digits of a whole number, which is written as "42", "42.00" or "42/1".
func exactForm(text string, nearest float64) any {
	whole, fraction, _ := strings.Cut(strings.TrimSuffix(text, "/1"), ".")
	if isIntegerLiteral(whole) && strings.Trim(fraction, "0") == "" && nearest == math.Trunc(nearest) {
		return json.Number(whole)
	}
	return nearest
}

func hasUsableKeys(record reflect.Value) bool {
	if record.Type().Key().Kind() == reflect.String {
		return true
	}
	for entries := record.MapRange(); entries.Next(); {
		if _, ok := Key(entries.Key().Interface()); !ok {
			return false
		}
	}
	return true
}

func isSet(of reflect.Type) bool {
	return of.Elem().Kind() == reflect.Struct && of.Elem().NumField() == 0
}

func members(set reflect.Value) []any {
	items := make([]any, 0, set.Len())
	for _, key := range set.MapKeys() {
		items = append(items, key.Interface())
	}
	return items
}

// Len returns the length of a list from Read.
func Len(list any) int { return reflect.ValueOf(list).Len() }

// Item returns an item of a list from Read. Rules skip those that are not scalars.
func Item(list any, index int) Value {
	var raw any
	switch typed := list.(type) {
	case []string:
		return OfText(Valid(typed[index]))
	case []any:
		raw = typed[index]
	default:
		item := reflect.ValueOf(list).Index(index)
		if value := readBasic(item); value.IsScalar() && item.NumMethod() == 0 {
			return value
		}
		raw = item.Interface()
	}
	value, _ := Read(raw)
	return value
}

// Key converts a value to a subject key, or to the name of a field.
func Key(raw any) (string, bool) {
	switch raw.(type) {
	case time.Time, *time.Time:
	case bigNumber, decimalNumber, json.Marshaler:
		raw = ownForm(raw)
	}
	if number, ok := raw.(json.Number); ok && isIntegerLiteral(string(number)) && number != "-0" {
		return string(number), true
	}
	value, _ := Read(raw)
	mayBeRounded := value.Kind == Float && math.Abs(value.Float()) >= 1<<53
	if integer, ok := value.Integer(); ok && !mayBeRounded {
		return string(integer.Append(nil)), true
	}
	return strings.Clone(value.Text), value.Kind == Text
}

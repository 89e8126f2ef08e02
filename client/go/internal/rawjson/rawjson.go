// Package rawjson walks JSON text without copying it.
//
// States need what encoding/json's structs cannot give: exact field names, required fields, and the original text
// for the cache and for list edits. Syntax and escapes are still left to encoding/json.
package rawjson

import (
	"encoding/json"
	"errors"
	"strings"
	"unicode/utf8"
)

// Value is valid JSON without surrounding space, or empty if a field is absent.
type Value string

// Field is a member of an object.
type Field struct {
	Name  string
	Value Value
}

// Parse checks the syntax.
func Parse(data []byte) (Value, error) {
	if !json.Valid(data) {
		return "", json.Unmarshal(data, new(json.RawMessage))
	}
	if !utf8.Valid(data) {
		return "", errors.New("invalid UTF-8")
	}
	return Value(strings.TrimSpace(string(data))), nil
}

// Quote encodes a string.
func Quote(text string) Value {
	quoted, _ := json.Marshal(text) // A string always encodes.
	return Value(quoted)
}

// IsObject reports whether Fields applies.
func (v Value) IsObject() bool { return v != "" && v[0] == '{' }

// IsArray reports whether Items applies.
func (v Value) IsArray() bool { return v != "" && v[0] == '[' }

// Text decodes a string.
func (v Value) Text() (string, bool) {
	if v == "" || v[0] != '"' {
		return "", false
	}
	if strings.IndexByte(string(v), '\\') < 0 {
		return string(v[1 : len(v)-1]), true
	}
	var text string
	err := json.Unmarshal([]byte(v), &text)
	return text, err == nil
}

// Items returns the items of an array, and nothing for another value.
func (v Value) Items() []Value {
	if !v.IsArray() {
		return nil
	}
	var items []Value
	for item, rest := next(v[1:]); item != ""; item, rest = next(rest) {
		items = append(items, item)
	}
	return items
}

// Fields returns the fields of an object, and nothing for another value.
func (v Value) Fields() []Field {
	if !v.IsObject() {
		return nil
	}
	fields := make([]Field, 0, 4)
	for name, rest := next(v[1:]); name != ""; name, rest = next(rest) {
		var field Field
		field.Name, _ = name.Text()
		field.Value, rest = next(rest)
		fields = append(fields, field)
	}
	return fields
}

// Get returns one field of an object.
func (v Value) Get(name string) Value {
	for _, field := range v.Fields() {
		if field.Name == name {
			return field.Value
		}
	}
	return ""
}

// Array is the inverse of Items.
func Array(items []Value) Value {
	text := []byte{'['}
	for i, item := range items {
		if i > 0 {
			text = append(text, ',')
		}
		text = append(text, item...)
	}
	return Value(append(text, ']'))
}

// EditTexts copies an array of strings without some of them, and appends others.
func (v Value) EditTexts(removed map[string]bool, added []Value) Value {
	var out strings.Builder
	out.Grow(len(v) + len(Array(added)))
	out.WriteByte('[')
	write := func(item Value) {
		if out.Len() > 1 {
			out.WriteByte(',')
		}
		out.WriteString(string(item))
	}
	for item, rest := next(v[1:]); item != ""; item, rest = next(rest) {
		if text, _ := item.Text(); !removed[text] {
			write(item)
		}
	}
	for _, item := range added {
		write(item)
	}
	out.WriteByte(']')
	return Value(out.String())
}

// Object is the inverse of Fields. It omits absent values.
func Object(fields []Field) Value {
	var members []string
	for _, field := range fields {
		if field.Value != "" {
			members = append(members, string(Quote(field.Name)+":"+field.Value))
		}
	}
	return Value("{" + strings.Join(members, ",") + "}")
}

// next cuts the next value off the inside of an array or object. It is empty at the closing bracket.
func next(text Value) (value, rest Value) {
	for isSeparator(text[0]) {
		text = text[1:]
	}
	depth := 0
	for i := 0; ; i++ {
		switch text[i] {
		case '"':
			for i++; text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			depth++
		case '}', ']':
			if depth--; depth < 0 {
				return text[:i], text[i:]
			}
		default:
			if depth == 0 && isSeparator(text[i]) {
				return text[:i], text[i:]
			}
		}
	}
}

func isSeparator(b byte) bool { return b == ',' || b == ':' || b <= ' ' }

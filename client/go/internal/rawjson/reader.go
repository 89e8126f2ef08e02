package rawjson

import (
	"fmt"
	"strconv"
)

// VersionMax is the highest version of a cluster.
const VersionMax = 1<<53 - 1

// Reader reads values of expected types. After an error it returns zero values and keeps the first error in Err.
type Reader struct {
	Err error
}

// Fail records an error.
func (r *Reader) Fail(format string, arguments ...any) {
	if r.Err == nil {
		r.Err = fmt.Errorf(format, arguments...)
	}
}

func (r *Reader) expect(ok bool, what string, found Field) {
	switch {
	case ok:
	case found.Value == "":
		r.Fail("missing field %q", found.Name)
	default:
		r.Fail("field %q: expected %s, found %.40q", found.Name, what, found.Value)
	}
}

// Text reads a string.
func (r *Reader) Text(f Field) string {
	text, ok := f.Value.Text()
	r.expect(ok, "a string", f)
	return text
}

// Bool reads a boolean.
func (r *Reader) Bool(f Field) bool {
	r.expect(f.Value == "true" || f.Value == "false", "a boolean", f)
	return f.Value == "true"
}

// Option reads a boolean that is false if absent.
func (r *Reader) Option(f Field) bool { return f.Value != "" && r.Bool(f) }

// Uint reads an integer from 0 to limit.
func (r *Reader) Uint(f Field, limit uint64) uint64 {
	number, err := strconv.ParseUint(string(f.Value), 10, 64)
	r.expect(err == nil && number <= limit, "a non-negative integer in range", f)
	return min(number, limit)
}

// Version reads a version.
func (r *Reader) Version(f Field) uint64 { return r.Uint(f, VersionMax) }

// Items reads an array.
func (r *Reader) Items(f Field) []Value {
	r.expect(f.Value.IsArray(), "an array", f)
	return f.Value.Items()
}

// Texts reads an array of strings.
func (r *Reader) Texts(f Field) []string { return List(r, f, r.Text) }

// List reads an array with a function for its items.
func List[T any](r *Reader, f Field, read func(Field) T) []T {
	items := r.Items(f)
	list := make([]T, len(items))
	for i, item := range items {
		list[i] = read(Field{f.Name, item})
	}
	return list
}

// Members are the fields of an object that have not been taken yet.
type Members []Field

// Object reads an object.
func (r *Reader) Object(f Field) Members {
	r.expect(f.Value.IsObject(), "an object", f)
	return f.Value.Fields()
}

// Take removes a field. Its value is empty if there is none.
func (m *Members) Take(name string) Field {
	for i, field := range *m {
		if field.Name == name {
			(*m)[i] = (*m)[0]
			*m = (*m)[1:]
			return field
		}
	}
	return Field{Name: name}
}

// Done fails if a field was not taken.
func (r *Reader) Done(m Members) {
	if len(m) > 0 {
		r.Fail("unknown field %.40q", m[0].Name)
	}
}

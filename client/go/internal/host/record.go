package host

import (
	"encoding/json"
	"reflect"
	"strings"
	"sync"
)

// recordsMax bounds the records that one lookup enters, since they can form cycles.
const recordsMax = 256

// Nested finds a dotted name in the records among the attributes. It returns nil if there is none.
func Nested(attribute func(name string) any, name string) any {
	budget := recordsMax
	for dot := strings.LastIndexByte(name, '.'); dot >= 0; dot = strings.LastIndexByte(name[:dot], '.') {
		if found := find(attribute(name[:dot]), name[dot+1:], 1, &budget); found != nil {
			return found
		}
	}
	return nil
}

// find prefers the less deeply nested of two fields with the same dotted name.
func find(record any, name string, depth int, budget *int) any {
	if record == nil || depth >= depthMax || *budget == 0 {
		return nil
	}
	*budget--
	if marshaler, ok := record.(json.Marshaler); ok {
		record = ownForm(marshaler)
	}
	direct := field(record, name)
	if !strings.Contains(name, ".") {
		return direct
	}
	if value, _ := Read(direct); value.IsPresent() {
		return direct
	}
	for dot := strings.LastIndexByte(name, '.'); dot >= 0; dot = strings.LastIndexByte(name[:dot], '.') {
		if found := find(field(record, name[:dot]), name[dot+1:], depth+1, budget); found != nil {
			return found
		}
	}
	return direct
}

func field(record any, name string) any {
	if fields, ok := record.(map[string]any); ok {
		return fields[name]
	}
	reflected := reflect.ValueOf(record)
	for depth := 0; depth < depthMax && (reflected.Kind() == reflect.Pointer || reflected.Kind() == reflect.Interface); depth++ {
		reflected = reflected.Elem()
	}
	var found reflect.Value
	switch reflected.Kind() {
	case reflect.Map:
		found = entry(reflected, name)
	case reflect.Struct:
		if index, ok := fieldsOf(reflected.Type())[name]; ok {
			// This fails only behind a nil embedded pointer, where the field is missing.
			found, _ = reflected.FieldByIndexErr(index)
		}
	}
	if !found.IsValid() || !found.CanInterface() {
		return nil
	}
	return found.Interface()
}

func entry(record reflect.Value, name string) reflect.Value {
	if isSet(record.Type()) {
		return reflect.Value{}
	}
	if key := record.Type().Key(); key.Kind() == reflect.String {
		return record.MapIndex(reflect.ValueOf(name).Convert(key))
	}
	for entries := record.MapRange(); entries.Next(); {
		if key, ok := Key(entries.Key().Interface()); ok && key == name {
			return entries.Value()
		}
	}
	return reflect.Value{}
}

var structFields sync.Map // reflect.Type to map[string][]int

// fieldsOf returns the exported fields of a struct by the names that encoding/json gives them.
func fieldsOf(of reflect.Type) map[string][]int {
	if known, ok := structFields.Load(of); ok {
		return known.(map[string][]int)
	}
	fields := map[string][]int{}
	for _, one := range reflect.VisibleFields(of) {
		tag := one.Tag.Get("json")
		name, _, _ := strings.Cut(tag, ",")
		if name == "" {
			name = one.Name
		}
		if shallower, ok := fields[name]; one.IsExported() && tag != "-" && (!ok || len(one.Index) < len(shallower)) {
			fields[name] = one.Index
		}
	}
	structFields.Store(of, fields)
	return fields
}

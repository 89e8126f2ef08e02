package rawjson

import (
	"cmp"
	"reflect"
	"strings"
)

// Overlay sets target to what was decoded from source, except for the fields of structs that source lacks. Unlike
// json.Unmarshal, it never writes through the target's pointers, maps or slices, which a default may share.
func Overlay(target, decoded reflect.Value, source Value) {
	hasFields := source.IsObject() && !reflect.PointerTo(target.Type()).Implements(unmarshaler)
	switch {
	case hasFields && target.Kind() == reflect.Struct:
		overlayFields(target, decoded, source)
	case !target.CanSet():
	case hasFields && target.Kind() == reflect.Pointer && !target.IsNil():
		if decoded.IsNil() {
			return // An embedded struct, none of whose fields source has.
		}
		copied := reflect.New(target.Type().Elem())
		copied.Elem().Set(target.Elem())
		Overlay(copied.Elem(), decoded.Elem(), source)
		target.Set(copied)
	default:
		target.Set(decoded)
	}
}

func overlayFields(target, decoded reflect.Value, source Value) {
	members := source.Fields()
	for i := range target.NumField() {
		field := target.Type().Field(i)
		tag := field.Tag.Get("json")
		name, _, _ := strings.Cut(tag, ",")
		if field.Anonymous && name == "" && isStruct(field.Type) {
			Overlay(target.Field(i), decoded.Field(i), source)
			continue
		}
		for _, member := range members {
			if tag != "-" && (field.IsExported() || field.Anonymous) && strings.EqualFold(member.Name, cmp.Or(name, field.Name)) {
				Overlay(target.Field(i), decoded.Field(i), member.Value)
			}
		}
	}
}

func isStruct(of reflect.Type) bool {
	return of.Kind() == reflect.Struct || of.Kind() == reflect.Pointer && of.Elem().Kind() == reflect.Struct
}

package rawjson

import (
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
)

// Unmarshal is like json.Unmarshal, except that in an `any` an integer beyond 2^53 becomes an int64 or uint64.
func Unmarshal(text string, target any) error {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(target); err != nil {
		return err
	}
	replaceNumbers(reflect.ValueOf(target))
	return nil
}

var unmarshaler = reflect.TypeFor[json.Unmarshaler]()

func replaceNumbers(value reflect.Value) {
	// What decodes itself has no json.Number from this decoder, and may have cycles.
	if !value.IsValid() || reflect.PointerTo(value.Type()).Implements(unmarshaler) {
		return
	}
	switch value.Kind() {
	case reflect.Pointer:
		replaceNumbers(value.Elem())
	case reflect.Interface:
		if !value.CanSet() {
			return
		}
		if number, ok := value.Interface().(json.Number); ok {
			value.Set(reflect.ValueOf(nativeNumber(number)))
		} else {
			replaceNumbers(value.Elem())
		}
	case reflect.Slice, reflect.Array:
		for i := range value.Len() {
			replaceNumbers(value.Index(i))
		}
	case reflect.Struct:
		for i := range value.NumField() {
			if field := value.Type().Field(i); field.IsExported() || field.Anonymous && field.Type.Kind() == reflect.Struct {
				replaceNumbers(value.Field(i))
			}
		}
	case reflect.Map:
		item := reflect.New(value.Type().Elem()).Elem()
		for _, key := range value.MapKeys() {
			item.Set(value.MapIndex(key))
			replaceNumbers(item)
			value.SetMapIndex(key, item)
		}
	}
}

func nativeNumber(number json.Number) any {
	const exactMax = 1 << 53
	if signed, err := number.Int64(); err == nil && (signed > exactMax || signed < -exactMax) {
		return signed
	}
	if unsigned, err := strconv.ParseUint(string(number), 10, 64); err == nil && unsigned > exactMax {
		return unsigned
	}
	nearest, _ := number.Float64() // Nodes store only finite numbers.
	return nearest
}

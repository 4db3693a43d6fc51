// Package jsonvalue encodes, decodes and updates the JSON of typed values without changing them silently.
package jsonvalue

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
)

// Encode returns the JSON of a value. It fails unless the JSON decodes to a value of the same type with the same encoding.
func Encode(value any) ([]byte, error) {
	text, err := marshal(value)
	if err != nil || value == nil {
		return text, err
	}
	return text, checkReadsAs(text, value, text)
}

// Decode is like json.Unmarshal. However, in an interface value, an integer that a float64 would round becomes a json.Number.
func Decode(text []byte, into any) error {
	if !hasLongNumber(text) || !json.Valid(text) {
		return json.Unmarshal(text, into)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(into); err != nil {
		return err
	}
	restoreFloats(reflect.ValueOf(into), make(map[pointer]bool))
	return nil
}

// marshal does not escape HTML, which would take six bytes per character.
func marshal(value any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), err
}

// reencode decodes a JSON text as a type, and returns that value and its JSON.
func reencode(text []byte, as reflect.Type) (reflect.Value, []byte, error) {
	value := reflect.New(as)
	if err := Decode(text, value.Interface()); err != nil {
		return value, nil, err
	}
	encoded, err := marshal(value.Elem().Interface())
	return value.Elem(), encoded, err
}

// hasLongNumber reports whether a text has enough consecutive digits for an integer above 2^53.
func hasLongNumber(text []byte) bool {
	digits := 0
	for _, b := range text {
		if b < '0' || b > '9' {
			digits = 0
		} else if digits++; digits == 16 {
			return true
		}
	}
	return false
}

type pointer struct {
	to reflect.Type
	at uintptr
}

// restoreFloats converts the numbers in interface values to float64, as json.Unmarshal does, unless that changes an integer.
func restoreFloats(v reflect.Value, seen map[pointer]bool) {
	switch v.Kind() {
	case reflect.Interface:
		if number, ok := reflect.TypeAssert[json.Number](v); !ok {
			restoreFloats(v.Elem(), seen)
		} else if f, exact := floatOf(number); exact && v.CanSet() && v.NumMethod() == 0 {
			v.Set(reflect.ValueOf(f))
		}
	case reflect.Pointer:
		if p := (pointer{v.Type(), v.Pointer()}); !seen[p] {
			seen[p] = true
			restoreFloats(v.Elem(), seen)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if isEncoded(v, i) {
				restoreFloats(v.Field(i), seen)
			}
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			restoreFloats(v.Index(i), seen)
		}
	case reflect.Map:
		for key, item := range v.Seq2() {
			settable := reflect.New(item.Type()).Elem()
			settable.Set(item)
			restoreFloats(settable, seen)
			v.SetMapIndex(key, settable)
		}
	default:
	}
}

// isEncoded reports whether encoding/json uses a struct's field. That includes an embedded struct whose own type is unexported.
func isEncoded(v reflect.Value, i int) bool {
	declared := v.Type().Field(i)
	return declared.Tag.Get("json") != "-" && (declared.IsExported() || declared.Anonymous && reflect.Indirect(v.Field(i)).Kind() == reflect.Struct)
}

// floatOf converts a number. An integer is exact only if the float64 has its value, and is encoded with the same digits.
func floatOf(number json.Number) (f float64, exact bool) {
	f, err := number.Float64()
	text := number.String()
	return f, err == nil && (strings.ContainsAny(text, ".eE") || strconv.FormatFloat(f, 'f', 0, 64) == text && strconv.FormatFloat(f, 'f', -1, 64) == text)
}

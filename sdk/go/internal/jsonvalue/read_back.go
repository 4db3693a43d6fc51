package jsonvalue

import (
	"bytes"
	"encoding"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"unicode/utf8"
)

// checkReadsAs fails unless text decodes to value, whose encoding is want.
func checkReadsAs(text []byte, value any, want []byte) error {
	// encoding/json writes the replacement character for an invalid byte, so only a strict encoding tells the two apart.
	if bytes.ContainsRune(want, utf8.RuneError) {
		if _, err := jsonv2.Marshal(value, json.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false)); err != nil {
			return errors.New("a string is not valid UTF-8: use []byte for binary data")
		}
	}
	read, got, err := reencode(text, reflect.TypeOf(value))
	if err != nil {
		return fmt.Errorf("it could not be read back: %w", err)
	}
	if err := checkStrings(reflect.ValueOf(value), read); err != nil || bytes.Equal(got, want) {
		return err
	}
	// A struct in an interface value becomes a map, whose members have another order. A set encodes its elements in any order.
	var a, b any
	if Decode(got, &a) != nil || Decode(want, &b) != nil || !bytes.Equal(unordered(a), unordered(b)) {
		return errors.New("it would be read back as a different value")
	}
	return nil
}

// unordered returns a text that is equal for decoded JSON values that differ only in the order of their members and elements.
func unordered(value any) []byte {
	var parts [][]byte
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			parts = append(parts, unordered(element))
		}
	case map[string]any:
		for name, member := range value {
			parts = append(parts, fmt.Appendf(nil, "%q:%s", name, unordered(member)))
		}
	default:
		return fmt.Appendf(nil, "%T(%#[1]v)", value)
	}
	slices.SortFunc(parts, bytes.Compare)
	return fmt.Appendf(nil, "%T(%s)", value, bytes.Join(parts, []byte{','}))
}

// checkStrings fails if a string type with its own encoding has lost its text. Comparing JSON does not find a secret that
// is encoded as a mask, because the mask is then encoded as the same mask.
func checkStrings(want, got reflect.Value) error {
	for want.Kind() == reflect.Pointer && got.IsValid() {
		want, got = want.Elem(), got.Elem()
	}
	if !want.IsValid() || !got.IsValid() {
		return nil
	}
	as := want.Type()
	if p := reflect.PointerTo(as); p.Implements(reflect.TypeFor[json.Marshaler]()) || p.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		if as.Kind() == reflect.String && want.Len() > 0 && want.String() != got.String() {
			return fmt.Errorf("a value of type %s would be read back as a different value: use a type that encodes its whole text", as)
		}
		return nil
	}
	var err error
	switch want.Kind() {
	case reflect.Struct:
		for i := 0; i < want.NumField() && err == nil; i++ {
			if isEncoded(want, i) {
				err = checkStrings(want.Field(i), got.Field(i))
			}
		}
	case reflect.Slice, reflect.Array:
		for i := 0; i < min(want.Len(), got.Len()) && as.Elem().Kind() != reflect.Uint8 && err == nil; i++ {
			err = checkStrings(want.Index(i), got.Index(i))
		}
	case reflect.Map:
		for item := want.MapRange(); err == nil && item.Next(); {
			err = checkStrings(item.Value(), got.MapIndex(item.Key()))
		}
	default:
	}
	return err
}

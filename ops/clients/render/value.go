package render

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
)

// Template values follow the JSON data model: nil, bool, string, int64, scalar, []any (a list) and
// map[string]any (a map, or table).

func floatOf(value any) (number float64, ok bool) {
	switch value := bare(value).(type) {
	case int64:
		return float64(value), true
	case float64:
		return value, true
	default:
		return 0, false
	}
}

func fromJSON(text []byte) (value any, err error) {
	decoder := json.NewDecoder(bom.NewReader(bytes.NewReader(text)))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		return nil, fmt.Errorf("invalid JSON: %w", err)
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("unexpected text after the JSON value")
	}
	return withNumbers(value), nil
}

// withNumbers recursively converts each json.Number in a value to an int64 or a scalar.
func withNumbers(value any) any {
	switch value := value.(type) {
	case json.Number:
		return numberOf(string(value))
	case []any:
		for i, item := range value {
			value[i] = withNumbers(item)
		}
	case map[string]any:
		for name, item := range value {
			value[name] = withNumbers(item)
		}
	}
	return value
}

func toJSON(value any) (string, error) {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return strings.TrimSuffix(text.String(), "\n"), err
}

// textOf formats a value for output. Only strings, numbers and booleans can be printed.
func textOf(value any) (string, error) {
	switch value := value.(type) {
	case string:
		return value, nil
	case int64, scalar, bool:
		return fmt.Sprint(value), nil
	case nil:
		return "", errors.New("the value is missing: provide one with default")
	default:
		return "", fmt.Errorf("%s cannot be printed: use range, join or toJSON", kindOf(value))
	}
}

func kindOf(value any) string {
	switch bare(value).(type) {
	case string:
		return "a string"
	case int64, float64:
		return "a number"
	case bool:
		return "a boolean"
	case []any:
		return "a list"
	case map[string]any:
		return "a map"
	default:
		return "a missing value"
	}
}

// lengthOf returns the length of a string, list or map.
func lengthOf(value any) (length int, ok bool) {
	switch value := value.(type) {
	case string:
		return len(value), true
	case []any:
		return len(value), true
	case map[string]any:
		return len(value), true
	default:
		return 0, false
	}
}

// weight returns the number of steps charged for processing a value.
func weight(value any) int {
	if text, ok := value.(string); ok {
		return len(text) / bytesPerStep
	}
	length, _ := lengthOf(value)
	return length
}

func isTrue(value any) bool {
	if length, ok := lengthOf(value); ok {
		return length > 0
	}
	if number, ok := floatOf(value); ok {
		return number != 0
	}
	return bare(value) == true
}

// compare orders two numbers or two strings.
func compare(a, b any) (int, error) {
	a, b = bare(a), bare(b)
	if x, ok := a.(int64); ok {
		if y, ok := b.(int64); ok {
			return cmp.Compare(x, y), nil
		}
	}
	if x, ok := floatOf(a); ok {
		if y, ok := floatOf(b); ok {
			return cmp.Compare(x, y), nil
		}
	}
	if x, ok := a.(string); ok {
		if y, ok := b.(string); ok {
			return cmp.Compare(x, y), nil
		}
	}
	return 0, fmt.Errorf("%s cannot be compared with %s", kindOf(a), kindOf(b))
}

func equal(a, b any) (bool, error) {
	if a == nil || b == nil {
		return a == nil && b == nil, nil
	}
	if x, ok := bare(a).(bool); ok {
		if y, ok := bare(b).(bool); ok {
			return x == y, nil
		}
	}
	order, err := compare(a, b)
	return order == 0, err
}

// namesShownMax is the maximum number of map keys listed in an error message.
const namesShownMax = 12

// field looks up a path of field names in nested maps. A missing field is an error.
func field(value any, path []string) (any, error) {
	for _, name := range path {
		table, ok := value.(map[string]any)
		if !ok {
			return nil, fmt.Errorf("%s has no field %s", kindOf(value), name)
		}
		if value, ok = table[name]; !ok {
			names := slices.Sorted(maps.Keys(table))
			if len(names) > namesShownMax {
				names = append(names[:namesShownMax], "...")
			}
			return nil, fmt.Errorf("there is no field %s among [%s]", name, strings.Join(names, " "))
		}
	}
	return value, nil
}

package render

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	documents "github.com/flotillakv/flotilla/shards/procedures/config/document"
)

// A scalar is a number or a boolean that keeps its original spelling when printed. Integers and booleans in canonical form are
// stored as plain values instead.
type scalar struct {
	text string
	// value is an int64, a float64 or a bool, and canonical is its JSON encoding.
	value     any
	canonical string
}

// numberOf returns the value of a JSON number.
func numberOf(text string) any {
	if whole, err := strconv.ParseInt(text, 10, 64); err == nil {
		return typedAs(whole, text)
	}
	number, _ := strconv.ParseFloat(text, 64) // a number that is out of range becomes infinity
	return scalar{text: text, value: number, canonical: text}
}

// valueOf returns the value of a JSON, YAML or TOML document.
func valueOf(version *flotilla.ConfigVersion) (any, error) {
	value, err := fromJSON(version.JSON())
	return typedAs(value, documents.Literals(version.ContentType, version.Body)), err
}

// typedAs records in a parsed value how each of its scalars was spelled in the document. literals has the same structure as the
// value, and holds the original spellings.
func typedAs(value, literals any) any {
	text, typed := literals.(string)
	switch value := value.(type) {
	case map[string]any:
		table, _ := literals.(map[string]any)
		for name, part := range table {
			if item, ok := value[name]; ok {
				value[name] = typedAs(item, part)
			}
		}
	case []any:
		list, _ := literals.([]any)
		for i := range min(len(value), len(list)) {
			value[i] = typedAs(value[i], list[i])
		}
	case string: // some typed values, such as TOML dates, were decoded as strings
		if typed {
			return text
		}
	case int64, bool:
		if canonical := fmt.Sprint(value); typed && text != canonical {
			return scalar{text: text, value: value, canonical: canonical}
		}
	case scalar:
		if typed {
			value.text = text
			return value
		}
	}
	return value
}

// bare unwraps a scalar, dropping its original spelling. It returns other values unchanged.
func bare(value any) any {
	if s, ok := value.(scalar); ok {
		return s.value
	}
	return value
}

// String implements fmt.Stringer.
func (s scalar) String() string { return s.text }

// likeIdentifier matches values such as postal codes and phone numbers, which would lose their leading 0 or + as JSON numbers. It
// does not match shorter values, such as the file mode 0644 or the offset +2, because those are usually meant as numbers.
var likeIdentifier = regexp.MustCompile(`^(0|\+\d)\d{4,}$`)

// MarshalJSON implements json.Marshaler.
func (s scalar) MarshalJSON() ([]byte, error) {
	switch {
	case json.Valid([]byte(s.text)):
		return []byte(s.text), nil
	case likeIdentifier.MatchString(s.text):
		return json.Marshal(s.text)
	default:
		return []byte(s.canonical), nil
	}
}

// A printfArgument wraps a number or a boolean for printf. Documents do not distinguish 1 from 1.0, so the floating-point verbs
// also accept integers.
type printfArgument struct{ value any }

// Format implements fmt.Formatter.
func (a printfArgument) Format(state fmt.State, verb rune) {
	value := bare(a.value)
	_, typed := a.value.(scalar)
	number, isNumber := floatOf(value)
	switch {
	case verb == 's', typed && (verb == 'v' || verb == 'q'):
		value = fmt.Sprint(a.value)
	case isNumber && strings.ContainsRune("eEfFgG", verb):
		value = number
	}
	fmt.Fprintf(state, fmt.FormatString(state, verb), value)
}

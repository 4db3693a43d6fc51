package document

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"mime"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v3"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
)

// The content types that this package parses. Documents of other types are opaque bytes.
const (
	JSON = "application/json"
	YAML = "application/yaml"
	TOML = "application/toml"
)

// TypeOf normalizes a content type for storage. It accepts short names such as "yaml", and defaults to JSON.
func TypeOf(said string) (string, error) {
	switch name := strings.ToLower(strings.TrimSpace(said)); name {
	case "", "json":
		return JSON, nil
	case "yaml", "yml", "text/yaml", "text/x-yaml", "application/x-yaml":
		return YAML, nil
	case "toml", "text/toml", "text/x-toml", "application/x-toml":
		return TOML, nil
	case "text", "txt":
		return "text/plain", nil
	}
	kind, params, err := mime.ParseMediaType(said)
	if err != nil || !strings.Contains(kind, "/") {
		return "", fmt.Errorf("invalid content type %q: expected a type such as %s, %s, %s or text/plain", said, JSON, YAML, TOML)
	}
	if structured(kind) != "" {
		delete(params, "charset") // the encoding is detected from the byte order mark
	}
	return mime.FormatMediaType(kind, params), nil
}

// structured returns the constant JSON, YAML or TOML, depending on the format that a content type stands for. It returns "" for
// any other format.
func structured(contentType string) string {
	kind, _, _ := strings.Cut(contentType, ";")
	switch {
	case kind == JSON || strings.HasSuffix(kind, "+json"):
		return JSON
	case kind == YAML || strings.HasSuffix(kind, "+yaml"):
		return YAML
	case kind == TOML || strings.HasSuffix(kind, "+toml"):
		return TOML
	default:
		return ""
	}
}

// Parse converts a document to UTF-8 JSON. It returns nil for content types that are not parsed. Its errors are meant for users.
func Parse(contentType string, body []byte) (meaning []byte, err error) {
	kind := structured(contentType)
	if kind == "" {
		return nil, nil
	}
	text, err := plain(body)
	if err != nil {
		return nil, err
	}

	if kind == JSON {
		if err := checkJSON(text); err != nil {
			return nil, err
		}
		return text, checkDepth(text)
	}

	value, err := decode(kind, text)
	if err != nil {
		return nil, err
	}
	if path, err := finite(value, 0); err != nil {
		return nil, fmt.Errorf("%w at %s", err, pathOr(path))
	}

	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, fmt.Errorf("cannot be converted to JSON: %w", err)
	}
	meaning = bytes.TrimSuffix(out.Bytes(), []byte("\n"))
	return meaning, checkDepth(meaning)
}

// plain converts a text to UTF-8 without a byte order mark.
func plain(body []byte) ([]byte, error) {
	text, err := bom.Decode(body)
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(text) {
		return nil, errors.New("is not UTF-8: save it in that encoding")
	}
	return text, nil
}

func checkJSON(text []byte) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	var value json.RawMessage
	err := decoder.Decode(&value)
	if err == nil {
		if _, err = decoder.Token(); errors.Is(err, io.EOF) {
			return nil
		}
		return fmt.Errorf("is not JSON: line %d: unexpected data after the value", lineAt(text, decoder.InputOffset()))
	}
	if errors.Is(err, io.EOF) {
		return errors.New("is empty, which is not JSON: set content_type if it has another format")
	}
	at := int64(len(text))
	if wrong, ok := errors.AsType[*json.SyntaxError](err); ok {
		at = wrong.Offset
	}
	return fmt.Errorf("is not JSON: line %d: %w", lineAt(text, at), err)
}

func lineAt(text []byte, offset int64) int {
	return 1 + bytes.Count(text[:min(max(offset-1, 0), int64(len(text)))], []byte("\n"))
}

func decode(kind string, text []byte) (value any, err error) {
	if kind == TOML {
		if err := checkNames(text); err != nil {
			return nil, err
		}
		table := map[string]any{}
		if err := toml.Unmarshal(text, &table); err != nil {
			if wrong, ok := errors.AsType[*toml.DecodeError](err); ok {
				line, _ := wrong.Position()
				return nil, fmt.Errorf("is not TOML: line %d: %w", line, err)
			}
			return nil, fmt.Errorf("is not TOML: %w", err)
		}
		if len(table) == 0 {
			return nil, ErrEmpty
		}
		return table, nil
	}

	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(&document); errors.Is(err, io.EOF) || err == nil && isEmpty(&document) {
		return nil, ErrEmpty
	} else if err != nil {
		return nil, fmt.Errorf("is not YAML: %w", err)
	}

	if err := decoder.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, errors.New("has more than one YAML document: publish each separately")
	}
	if err := (writtenOut{}).check(&document); err != nil {
		return nil, err
	}

	if err := asTyped(&document); err != nil {
		return nil, err
	}
	if err := document.Decode(&value); err != nil {
		return nil, fmt.Errorf("is not YAML: %w", err)
	}
	return value, nil
}

// ErrEmpty rejects an empty document, which is usually the result of a failed upload or of a template that was not filled in.
// Applications would read such a document as if all their settings were zero.
var ErrEmpty = errors.New("is empty: publish {} as JSON for a document without settings")

// isEmpty reports whether a YAML document has only comments and markers, without even an explicit null.
func isEmpty(document *yaml.Node) bool {
	return len(document.Content) == 1 && document.Content[0].ShortTag() == "!!null" && document.Content[0].Value == "" && document.Content[0].Kind == yaml.ScalarNode
}

// asTyped makes the keys and the dates of a YAML document decode as strings, exactly as they are written, because JSON has only
// string keys and no dates. It rejects values that the conversion to JSON would alter.
func asTyped(node *yaml.Node) error {
	if err := checkValue(node); err != nil {
		return err
	}
	for i, part := range node.Content {
		name := node.Kind == yaml.MappingNode && i%2 == 0 && part.ShortTag() != "!!merge"
		if part.Kind == yaml.ScalarNode && (name || part.ShortTag() == "!!timestamp") {
			part.Tag = "!!str"
		}
		if err := asTyped(part); err != nil {
			return err
		}
	}
	return nil
}

// checkValue rejects a YAML value that cannot be converted to JSON without changing it.
func checkValue(node *yaml.Node) error {
	switch tag := node.ShortTag(); tag {
	case "", "!!str", "!!int", "!!bool", "!!null", "!!map", "!!seq", "!!merge", "!!timestamp":
		return nil
	case "!!float":
		whole, ok := new(big.Int).SetString(strings.ReplaceAll(node.Value, "_", ""), 0)
		if !ok {
			return nil
		}
		// JSON gets the shortest digits that identify the float, which can differ even if the float is exact, as with 2^64.
		if near, _ := whole.Float64(); strconv.FormatFloat(near, 'f', -1, 64) == whole.String() {
			return nil
		}
		return fmt.Errorf("line %d: %.50s has more than 64 bits, and would lose precision: put it in quotes", node.Line, node.Value)
	default: // such as !!binary or an application-specific tag
		return fmt.Errorf("line %d: has the tag %.50s, which has no JSON equivalent: write the value as a string", node.Line, tag)
	}
}

// depthMax limits the nesting of lists and tables. The parsers that applications use have similar limits. A document that is
// nested too deeply is therefore rejected when it is published, rather than failing in every application that reads it.
const depthMax = 200

var errTooDeep = fmt.Errorf("has lists or tables nested more than %d deep", depthMax)

// checkDepth rejects deeply nested JSON.
func checkDepth(text []byte) error {
	if depthOf(text) > depthMax {
		return errTooDeep
	}
	return nil
}

// depthOf returns the maximum nesting depth of a JSON text.
func depthOf(text []byte) (deepest int) {
	depth, quoted := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case quoted && c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '[' || c == '{':
			depth++
			deepest = max(deepest, depth)
		case c == ']' || c == '}':
			depth--
		}
	}
	return deepest
}

// finite returns an error if a value contains NaN or an infinite number, or is nested too deeply. It also returns the path of the
// offending part.
func finite(value any, depth int) (path string, err error) {
	if depth > depthMax {
		return "", errTooDeep
	}
	switch v := value.(type) {
	case float64:
		if math.IsNaN(v) || math.IsInf(v, 0) {
			return "", fmt.Errorf("has %v, which is not a valid JSON number,", v)
		}
	case map[string]any:
		for name, part := range v { //tidy:order because any invalid value may be reported
			if path, err := finite(part, depth+1); err != nil {
				return "/" + name + path, err
			}
		}
	case []any:
		for i, part := range v {
			if path, err := finite(part, depth+1); err != nil {
				return "/" + strconv.Itoa(i) + path, err
			}
		}
	}
	return "", nil
}

// pathOr returns the path for an error message, or a name for the document's root if the path is empty.
func pathOr(path string) string {
	if path == "" {
		return "the top"
	}
	return path
}

// HasMeaning reports whether Parse converts documents of this content type to JSON.
func HasMeaning(contentType string) bool { return structured(contentType) != "" }

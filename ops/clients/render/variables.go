package render

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// The OS may refuse to start a process if a single variable, or the whole environment, exceeds these sizes. Variables checks the
// sizes in advance, so that a running application is not stopped for a restart that would then fail.
const (
	variableBytesMax  = 128<<10 - 1
	variablesBytesMax = 512 << 10
)

var (
	notInVariables = regexp.MustCompile(`[^A-Z0-9_]`)
	variableName   = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
)

// ValidatePrefix checks that a prefix is valid at the start of an environment variable name.
func ValidatePrefix(prefix string) error {
	if !variableName.MatchString(prefix + "A") {
		return fmt.Errorf("invalid variable prefix %q: use letters, digits and _", prefix)
	}
	return nil
}

// Variables converts the fields of documents to sorted NAME=value environment variables. For example, the field db.host becomes
// the prefix followed by DB_HOST. Lists are encoded as JSON, and null fields are skipped. Later documents override earlier ones.
// A reserved variable is rejected unless it is one of the allowed names.
func Variables(documents []*flotilla.ConfigVersion, prefix string, allowed ...string) ([]string, error) {
	values := make(map[string]string)
	for _, version := range documents {
		f := flattening{prefix: prefix, allowed: allowed, values: values, fields: make(map[string]string)}
		if err := f.document(version); err != nil {
			return nil, fmt.Errorf("version %d of %q: %w", version.Version, version.Name, err)
		}
	}
	var variables []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		variables = append(variables, name+"="+values[name])
	}
	const overhead = 9 // the bytes that each variable needs for a pointer and a terminating NUL
	if len(strings.Join(variables, ""))+overhead*len(variables) > variablesBytesMax {
		return nil, fmt.Errorf("the variables exceed %d KiB: use --as-file", variablesBytesMax>>10)
	}
	return variables, nil
}

// A flattening turns one document into variables.
type flattening struct {
	prefix  string
	allowed []string
	values  map[string]string
	// fields maps each variable name to the field that it came from.
	fields map[string]string
	bytes  int
}

func (f *flattening) document(version *flotilla.ConfigVersion) error {
	value, _ := valueOf(version) // the value is nil unless the document is JSON, YAML or TOML
	table, ok := value.(map[string]any)
	if !ok {
		return errors.New("only a JSON, YAML or TOML map can be converted to variables: use --as-file")
	}
	return f.table("", table)
}

func (f *flattening) table(path string, table map[string]any) error {
	for _, name := range slices.Sorted(maps.Keys(table)) {
		if f.bytes += len(path) + len(name); f.bytes > outputBytesMax {
			return fmt.Errorf("its field names exceed %d MiB: use --as-file", outputBytesMax>>20)
		}
		var err error
		switch value := table[name].(type) {
		case nil:
		case map[string]any:
			err = f.table(path+name+".", value)
		case []any:
			text, _ := toJSON(value) // cannot fail, because the value was decoded from JSON
			err = f.set(path+name, text)
		default:
			err = f.set(path+name, fmt.Sprint(value))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *flattening) set(field, value string) error {
	name := f.prefix + notInVariables.ReplaceAllString(strings.ToUpper(field), "_")
	other, taken := f.fields[name]
	switch {
	case taken:
		return fmt.Errorf("the fields %q and %q would both be %s", other, field, name)
	case !variableName.MatchString(name):
		return fmt.Errorf("the field %q maps to the invalid variable %q: rename it, or use --prefix", field, name)
	case reserved().MatchString(name) && !slices.Contains(f.allowed, name):
		return fmt.Errorf("the field %q maps to the reserved variable %q, which can load code or redirect requests: "+
			"rename it, use --prefix, or pass --allow-variable %s", field, name, name)
	case strings.ContainsRune(value, 0):
		return fmt.Errorf("the field %q contains a NUL byte, which is not allowed in a variable", field)
	case len(name)+1+len(value) > variableBytesMax:
		return fmt.Errorf("the field %q exceeds the 128 KiB limit for a variable: use --as-file", field)
	}
	f.fields[name], f.values[name] = field, value
	return nil
}

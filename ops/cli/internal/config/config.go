// Package config sets a command's flags from a YAML file and the environment. The variable name and the YAML
// key are derived from the flag name:
//
//	--listen-api   FLOTILLA_LISTEN_API   listen_api: (YAML)
//
// The order of precedence is command line, environment, file, default.
package config

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/internal/textfile/bom"
)

// FileFlag is the flag that names the YAML file. It is itself filled from the
// environment only.
const FileFlag = "config"

// EnvName is the environment variable of a flag.
func EnvName(flag string) string {
	return "FLOTILLA_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// YAMLName is the YAML key of a flag.
func YAMLName(flag string) string { return strings.ReplaceAll(flag, "-", "_") }

// commandLineAlone marks flags that Fill must not set.
const commandLineAlone = "flotilla_command_line_alone"

// ForOneStart has a flag be given on the command line alone: what is in the environment or
// a file stays there, and would hold for every later start.
func ForOneStart(flags *pflag.FlagSet, name string) {
	_ = flags.SetAnnotation(name, commandLineAlone, nil) // fails only if the flag does not exist
}

const notFromEnvironment = "flotilla_not_from_environment"

const fromEnvironment = "flotilla_from_environment"

// Typed reports whether a flag was given on the command line.
func Typed(flags *pflag.FlagSet, name string) bool {
	f := flags.Lookup(name)
	if f == nil {
		return false
	}
	_, set := f.Annotations[fromEnvironment]
	return f.Changed && !set
}

// OnCommandLine has flags be left as they are by the environment, where their names mean something else to another
// command: FLOTILLA_TTL is how long a lock lasts, and would have each key go that is written under it.
func OnCommandLine(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		_ = flags.SetAnnotation(name, notFromEnvironment, nil) // as above
	}
}

// Fill sets the flags that were not given. It reports every wrong setting at
// once, by the name under which it was set; a YAML key that is no flag is one.
func Fill(flags *pflag.FlagSet, lookupEnv func(string) (string, bool)) error {
	var errs []error
	set := func(f *pflag.Flag, value, source string) {
		if _, refused := f.Annotations[commandLineAlone]; refused {
			errs = append(errs, fmt.Errorf("%s: this setting applies to a single start, and is allowed only on the command line, as --%s", source, f.Name))
			return
		}
		if leadingZero.MatchString(value) && isWhole(f) {
			errs = append(errs, fmt.Errorf("%s: %s could be decimal or octal: remove the leading 0", source, value))
			return
		}
		if err := flags.Set(f.Name, spelled(f, value)); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", source, err))
		}
	}
	flags.VisitAll(func(f *pflag.Flag) {
		_, skipped := f.Annotations[notFromEnvironment]
		if value, ok := lookupEnv(EnvName(f.Name)); ok && !f.Changed && !skipped {
			set(f, bom.DecodeString(value), EnvName(f.Name))      // a shell may have read it from a file
			_ = flags.SetAnnotation(f.Name, fromEnvironment, nil) // there is such a flag
		}
	})
	flags.VisitAll(func(f *pflag.Flag) {
		if value := f.Value.String(); f.Changed && IsPath(f) && strings.HasPrefix(value, "~/") {
			_ = f.Value.Set(spelled(f, value)) // --data-dir=~/x, which shells leave as it is
		}
	})
	file := flags.Lookup(FileFlag)
	if file == nil || file.Value.String() == "" {
		return errors.Join(errs...)
	}
	path := file.Value.String()
	settings, err := readFile(path)
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	flags.VisitAll(func(f *pflag.Flag) {
		name := YAMLName(f.Name)
		line, ok := settings[name]
		delete(settings, name)
		_, takesList := f.Value.(pflag.SliceValue)
		switch {
		case !ok:
		case f == file:
			errs = append(errs, fmt.Errorf("%s: %s: a settings file cannot include another file", path, name))
		case line.list && !takesList:
			errs = append(errs, fmt.Errorf("%s: %s must be a single value, not a list", path, name))
		case !f.Changed:
			set(f, line.value, path+": "+name)
		}
	})
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		errs = append(errs, fmt.Errorf("%s: %s is not a setting", path, name))
	}
	return errors.Join(errs...)
}

// setting is what a line of a file says, in the form in which flags take it.
type setting struct {
	value string
	list  bool
}

// readFile returns the settings of a file by the names of their flags in YAML. Hyphens and capital letters are
// taken for what is meant, and a list for its parts by comma.
func readFile(path string) (map[string]setting, error) {
	lines, err := readLines(path)
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", FileFlag, err)
	}
	settings, errs := make(map[string]setting), []error(nil)
	for _, typed := range slices.Sorted(maps.Keys(lines)) {
		name, line := strings.ToLower(YAMLName(typed)), lines[typed]
		if _, twice := settings[name]; twice {
			errs = append(errs, fmt.Errorf("%s: %s is set twice", path, name))
		}
		value, set, err := valueOf(&line)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: line %d: %s %w", path, line.Line, typed, err))
		} else if set {
			settings[name] = value
		}
	}
	return settings, errors.Join(errs...)
}

// readLines reads the one document of a file.
func readLines(path string) (map[string]yaml.Node, error) {
	data, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(data) {
		return nil, fmt.Errorf("%s is not valid UTF-8: save it as UTF-8", path)
	}
	var document, next yaml.Node
	documents := yaml.NewDecoder(bytes.NewReader(data))
	if err := documents.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: expected lines of the form name: value: %w", path, err)
	}
	for documents.Decode(&next) == nil { // what is no YAML after the end of the document was never read
		if !isEmpty(&next) {
			return nil, fmt.Errorf("%s: line %d: found settings after ---: merge them into one YAML document", path, next.Line)
		}
	}
	if isEmpty(&document) {
		return nil, nil
	}
	if document.Content[0].Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s: line %d: expected lines of the form name: value, such as listen_api: 127.0.0.1:7700", path, document.Content[0].Line)
	}
	var lines map[string]yaml.Node
	if err := document.Decode(&lines); err != nil {
		return nil, fmt.Errorf("%s: expected lines of the form name: value: %w", path, err)
	}
	return lines, nil
}

func isEmpty(document *yaml.Node) bool {
	return len(document.Content) == 0 || document.Content[0].ShortTag() == "!!null"
}

// valueOf is what a line sets; nothing if it has no value, or ~.
func valueOf(line *yaml.Node) (s setting, set bool, err error) {
	line = meant(line)
	switch {
	case line.Kind == yaml.ScalarNode:
		return setting{value: line.Value}, line.ShortTag() != "!!null", nil
	case line.Kind != yaml.SequenceNode:
		return s, false, errors.New("must be a value or a list, in the form name: value")
	}
	var parts []string
	for _, part := range line.Content {
		part = meant(part)
		if part.Kind != yaml.ScalarNode {
			return s, false, errors.New("must be a list of plain values")
		}
		if part.ShortTag() != "!!null" { // an item without a value, or ~
			parts = append(parts, part.Value)
		}
	}
	var text strings.Builder
	list := csv.NewWriter(&text) // as flags read theirs
	if err := errors.Join(list.Write(parts), flushed(list)); err != nil {
		return s, false, err
	}
	return setting{value: strings.TrimSuffix(text.String(), "\n"), list: true}, len(parts) > 0 || len(line.Content) == 0, nil
}

// meant is what an alias stands for.
func meant(line *yaml.Node) *yaml.Node {
	if line.Kind == yaml.AliasNode {
		return line.Alias
	}
	return line
}

func flushed(list *csv.Writer) error {
	list.Flush()
	return list.Error()
}

// leadingZero is a number that flags, as C does, read in eights.
var leadingZero = regexp.MustCompile(`^[-+]?0[0-9_]+$`)

// isWhole reports whether a flag takes whole numbers.
func isWhole(f *pflag.Flag) bool {
	return strings.HasPrefix(f.Value.Type(), "int") || strings.HasPrefix(f.Value.Type(), "uint")
}

// spelled is a value as its flag takes it: yes and no are what they say, and ~ is the home directory, which no
// shell has put there.
func spelled(f *pflag.Flag, value string) string {
	switch {
	case f.Value.Type() == "bool":
		switch strings.ToLower(strings.TrimSpace(value)) {
		case "yes", "on":
			return "true"
		case "no", "off":
			return "false"
		}
	case strings.HasPrefix(value, "~/") && IsPath(f):
		if home, err := os.UserHomeDir(); err == nil {
			return home + value[1:]
		}
	}
	return value
}

// IsPath reports whether a flag names a file or a directory.
func IsPath(f *pflag.Flag) bool {
	return f.Name == FileFlag || strings.HasSuffix(f.Name, "-file") || strings.HasSuffix(f.Name, "-dir")
}

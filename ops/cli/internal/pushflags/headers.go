package pushflags

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// headerFlags are parsed after the command line, because pflag's errors would quote secret values.
type headerFlags struct {
	plain, secret, variables []string
	file                     string
}

func (h *headerFlags) bind(f *pflag.FlagSet) {
	f.StringArrayVarP(&h.plain, "header", "H", nil, "request `header`, as 'Name: value'; can be repeated")
	f.StringArrayVar(&h.secret, "secret-header", nil, "`header` whose value is never shown; prefer a file or a variable, because other local users can see command lines")
	f.StringArrayVar(&h.variables, "secret-header-env", nil, "secret header from an environment variable, as `Name=VARIABLE`; can be repeated")
	f.StringVar(&h.file, "secret-header-file", "", `file with one secret header per line, or "-" for stdin`)
	config.OnCommandLine(f, "header", "secret-header", "secret-header-env", "secret-header-file")
}

func (h *headerFlags) parse(env *term.Env) (plain, secret map[string]string, err error) {
	lines := slices.Clone(h.secret)
	for _, pair := range h.variables {
		name, variable, _ := strings.Cut(pair, "=")
		value := lookUp(env, variable)
		if value == "" || strings.Contains(name, ":") {
			return nil, nil, errors.New("--secret-header-env: expected Name=VARIABLE, with the name of an exported variable that is not empty")
		}
		lines = append(lines, name+":"+value)
	}
	if h.file != "" {
		text, err := env.ReadSecret(h.file)
		if err != nil {
			return nil, nil, fmt.Errorf("--secret-header-file: %w", err)
		}
		lines = append(lines, slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return strings.TrimSpace(line) == "" })...)
	}
	if plain, err = parseHeaders(h.plain); err != nil {
		return nil, nil, err
	}
	if secret, err = parseHeaders(lines); err != nil {
		return nil, nil, err
	}
	return plain, secret, webhook.CheckHeaders(plain, secret)
}

// parseHeaders parses "Name: value" lines.
func parseHeaders(lines []string) (map[string]string, error) {
	headers := make(map[string]string)
	for _, line := range lines {
		name, value, _ := strings.Cut(line, ":")
		if name, value = strings.TrimSpace(name), strings.TrimSpace(value); value == "" {
			return nil, errors.New("invalid header: expected 'Name: value'")
		}
		if headers[name] != "" {
			return nil, fmt.Errorf("header %q is set twice", name)
		}
		headers[name] = value
		if err := webhook.CheckHeaders(headers); err != nil {
			return nil, err
		}
	}
	return headers, nil
}

package render

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"text/template/parse"
	"unicode/utf8"

	"github.com/flotillakv/flotilla/internal/textfile"
)

// templateBytesMax is the maximum size of a template file.
const templateBytesMax = 1 << 20

// A template is a parsed Go template.
type template struct {
	main *parse.Tree
	// defined holds the named templates that the file defines.
	defined map[string]*parse.Tree
}

// loadTemplate reads and parses a template file, accepting the encodings that editors commonly use. It converts line endings to
// \n, because most applications would treat a \r as part of a value.
func loadTemplate(path string) (*template, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the template: %w", err)
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("the template %s is not a regular file", path)
	case info.Size() > templateBytesMax:
		return nil, fmt.Errorf("the template %s is larger than %d MiB", path, templateBytesMax>>20)
	}
	text, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("read the template: %w", err)
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, fmt.Errorf("the template %s contains NUL bytes, and may be UTF-16 without a byte order mark: save it as UTF-8", path)
	}
	lines := strings.NewReplacer("\r\r\n", "\n", "\r\n", "\n", "\r", "\n").Replace(string(text))
	for i, line := range strings.Split(lines, "\n") {
		if !utf8.ValidString(line) {
			return nil, fmt.Errorf("%s:%d: invalid UTF-8: save the template as UTF-8", path, i+1)
		}
	}
	return parseTemplate(path, lines)
}

func parseTemplate(name, text string) (*template, error) {
	known := make(map[string]any)
	for function := range functions() {
		known[function] = true
	}
	defined, err := parse.Parse(strings.ReplaceAll(name, "%", "_"), text, "", "", known) // the parser uses the name in a format string
	if err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "template: "))
	}
	return &template{main: defined[strings.ReplaceAll(name, "%", "_")], defined: defined}, nil
}

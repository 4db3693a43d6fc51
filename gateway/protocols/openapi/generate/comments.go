package main

import (
	"regexp"
	"slices"
	"strings"
)

// comments are those of declarations, by their names without the package: "Compare.Relation.RELATION_EQUAL".
type comments map[string]string

var (
	// declaration matches the start of a line that declares something with a name of its own.
	declaration = regexp.MustCompile(`^(?:message|enum|service|oneof|rpc) (\w+)`)
	// numbered matches a field or a value of an enum.
	numbered = regexp.MustCompile(`(\w+) = -?\d+(?:;| \[)`)
)

// read adds the comments of a proto file, which generated code leaves out of its descriptors. It relies on the layout
// that `buf format` enforces: one declaration a line, below its comment.
func (c comments) read(source string) {
	var scopes, comment []string // a scope is empty if it does not qualify the names inside it
	for line := range strings.Lines(source) {
		line = strings.TrimSpace(line)
		if text, ok := strings.CutPrefix(line, "//"); ok {
			comment = append(comment, strings.TrimPrefix(text, " "))
			continue
		}
		line, _, _ = strings.Cut(line, " //")
		found, name := declaration.FindStringSubmatch(line), ""
		if found == nil {
			found = numbered.FindStringSubmatch(line)
		}
		if found != nil {
			name = found[1]
			outer := slices.DeleteFunc(slices.Clone(scopes), func(scope string) bool { return scope == "" })
			c[strings.Join(append(outer, name), ".")] = unwrap(comment)
		}
		switch {
		case strings.HasPrefix(line, "oneof "):
			scopes = append(scopes, "")
		case strings.HasSuffix(line, "{"):
			scopes = append(scopes, name)
		case strings.HasPrefix(line, "}") && len(scopes) > 0:
			scopes = scopes[:len(scopes)-1]
		}
		comment = nil
	}
}

// unwrap joins the lines of each paragraph. Indented lines and the items of lists stay lines.
func unwrap(lines []string) string {
	var text strings.Builder
	for i, line := range lines {
		switch {
		case i == 0:
		case line == "" || lines[i-1] == "" || strings.HasPrefix(line, " ") || strings.HasPrefix(line, "- "):
			text.WriteByte('\n')
		default:
			text.WriteByte(' ')
		}
		text.WriteString(line)
	}
	return text.String()
}

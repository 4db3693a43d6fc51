package tidy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// checkMarkers requires an issue reference after every marker of unfinished work in comments and documents.
func checkMarkers(t *Tree) ([]Finding, error) {
	markers := []string{"TODO", "FIXME", "XXX", "HACK"}
	words := `\b(` + strings.Join(markers, "|") + `)\b(\(#\d+\))?`
	inComment, inDocument := regexp.MustCompile(`(?://|#|\*|<!--).*?`+words), regexp.MustCompile(words)
	var findings []Finding
	for _, f := range t.Files {
		if f.InTestdata() || f.Generated || !isSource(f.Path) {
			continue
		}
		marker := inComment
		if strings.HasSuffix(f.Path, ".md") {
			marker = inDocument
		}
		for i, line := range f.lines() {
			if !slices.ContainsFunc(markers, func(word string) bool { return strings.Contains(line, word) }) {
				continue // much faster than the regular expression
			}
			if m := marker.FindStringSubmatch(line); m != nil && m[2] == "" {
				findings = append(findings, Finding{
					Path: f.Path, Line: i + 1, What: m[1] + " without a reference like " + m[1] + "(#12)",
					Why: "untracked work is forgotten: reference an issue, or finish it now",
				})
			}
		}
	}
	return findings, nil
}

// isSource reports whether a file is hand-written: code, protobuf definitions, scripts or documents, but not lock files or data.
func isSource(path string) bool {
	for _, suffix := range []string{".go", ".ts", ".tsx", ".js", ".py", ".proto", ".md", ".sh", ".yaml", ".yml", "Makefile", ".ci/run"} {
		if strings.HasSuffix(path, suffix) {
			return true
		}
	}
	return false
}

// checkChangelog requires the changelog to have a section for unreleased changes.
func checkChangelog(t *Tree) ([]Finding, error) {
	const name = "CHANGELOG.md"
	missing := Finding{
		Path: name, What: "has no section ## [Unreleased]",
		Why: "user-visible changes are recorded when they are made, not at release time",
	}
	f := t.File(name)
	if f == nil {
		missing.What = "is missing"
		return []Finding{missing}, nil
	}
	for _, line := range f.lines() {
		if strings.TrimSpace(line) == "## [Unreleased]" {
			return nil, nil
		}
	}
	return []Finding{missing}, nil
}

// checkTestCommand compares the command that the README gives for testing with
// the one that continuous integration runs.
func checkTestCommand(t *Tree) ([]Finding, error) {
	const why = "contributors and CI must run the same test command"
	readme, ci := t.File("README.md"), t.File(".ci/run")
	switch {
	case readme == nil:
		return []Finding{{Path: "README.md", What: "is missing", Why: why}}, nil
	case ci == nil:
		return []Finding{{Path: ".ci/run", What: "is missing", Why: why}}, nil
	}
	told, line := readmeTestCommand(readme)
	run := ciCommand(ci)
	switch {
	case told == "":
		return []Finding{{Path: "README.md", What: "has no command in the first code block under ## Test", Why: why}}, nil
	case told != run:
		return []Finding{{
			Path: "README.md", Line: line, What: fmt.Sprintf("says %q, but .ci/run runs %q", told, run), Why: why,
		}}, nil
	}
	return nil, nil
}

// readmeTestCommand returns the first line of the first code block under the
// heading "## Test", without a comment behind it.
func readmeTestCommand(f *File) (command string, line int) {
	inSection, inBlock := false, false
	for i, text := range f.lines() {
		switch {
		case strings.HasPrefix(text, "## "):
			inSection = text == "## Test"
		case inSection && strings.HasPrefix(text, "```"):
			inBlock = !inBlock
		case inSection && inBlock:
			command, _, _ := strings.Cut(text, "#")
			return strings.TrimSpace(command), i + 1
		}
	}
	return "", 0
}

// ciCommand returns the last command of a script, without exec.
func ciCommand(f *File) string {
	command := ""
	for _, line := range f.lines() {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			command = strings.TrimPrefix(line, "exec ")
		}
	}
	return command
}

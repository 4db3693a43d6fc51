package tidy

import (
	"fmt"
	"go/ast"
	"regexp"
	"slices"
	"strings"
)

// checkTestPatterns requires every alternative of a -run pattern in the Makefile and the documents to match a Go test.
func checkTestPatterns(t *Tree) ([]Finding, error) {
	runFlag := regexp.MustCompile(` -run (?:'([^']+)'|(\w+))`)
	tests := testsByDir(t)
	var findings []Finding
	for _, f := range t.Files {
		if f.InTestdata() || f.Path != "Makefile" && !strings.HasSuffix(f.Path, ".md") {
			continue
		}
		variables := makeVariables(&f)
		for i, line := range f.lines() {
			for _, m := range runFlag.FindAllStringSubmatch(line, -1) {
				pattern, _, _ := strings.Cut(variables.Replace(m[1]+m[2]), "/") // the rest selects subtests
				if pattern == "^$" {
					continue // the usual way to run only benchmarks or fuzz tests
				}
				candidates := testsOfCommand(line, tests)
				for _, alternative := range alternatives(pattern) {
					if matcher, err := regexp.Compile(alternative); err != nil || !slices.ContainsFunc(candidates, matcher.MatchString) {
						findings = append(findings, Finding{
							Path: f.Path, Line: i + 1, What: fmt.Sprintf("-run %s matches no test", alternative),
							Why: "go test passes if it runs nothing, so a renamed test would silently stop running",
						})
					}
				}
			}
		}
	}
	return findings, nil
}

// testsByDir returns the names of the Go tests in each directory.
func testsByDir(t *Tree) map[string][]string {
	tests := make(map[string][]string)
	for _, f := range t.GoFiles() {
		for _, decl := range f.Syntax.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && f.IsTest() && fn.Recv == nil && strings.HasPrefix(fn.Name.Name, "Test") {
				tests[f.Dir()] = append(tests[f.Dir()], fn.Name.Name)
			}
		}
	}
	return tests
}

// testsOfCommand returns the tests in the directories that a command line names, or all tests if it names none.
func testsOfCommand(line string, tests map[string][]string) []string {
	var names []string
	for word := range strings.FieldsSeq(line) {
		names = append(names, tests[strings.Trim(word, "./`,")]...)
	}
	if len(names) == 0 {
		for _, inDir := range tests {
			names = append(names, inDir...)
		}
	}
	return names
}

// makeVariables returns a replacer that expands $$ and the variables that the file sets with :=.
func makeVariables(f *File) *strings.Replacer {
	pairs := []string{"$$", "$"}
	for _, line := range f.lines() {
		if name, value, ok := strings.Cut(line, " := "); ok {
			pairs = append(pairs, "$("+name+")", value)
		}
	}
	return strings.NewReplacer(pairs...)
}

// alternatives expands a pattern such as A(B|C)|D into AB, AC and D.
func alternatives(pattern string) []string {
	end := strings.Index(pattern, ")")
	start := strings.LastIndex(pattern[:max(end, 0)], "(")
	if start < 0 {
		return strings.Split(pattern, "|")
	}
	var expanded []string
	for choice := range strings.SplitSeq(pattern[start+1:end], "|") {
		expanded = append(expanded, alternatives(pattern[:start]+choice+pattern[end+1:])...)
	}
	slices.Sort(expanded)
	return slices.Compact(expanded)
}

package tidy

import (
	"fmt"
	"regexp"
	"strings"
)

var (
	rpcDeclared = regexp.MustCompile(`(?m)^\s*rpc (\w+)\(`)
	// errorText matches the user-facing fields of an error.
	errorText = regexp.MustCompile(`\b(?:Advice|What|Message|advice):\s*("(?:[^"\\]|\\.)*")`)
	// quoted matches any string. It is used for the arguments of the catalog's stateError.
	quoted = regexp.MustCompile(`("(?:[^"\\]|\\.)*")`)
	// severalWords matches CamelCase names of two or more words. One-word RPC names such as Put are ignored, because they are also ordinary
	// words.
	severalWords = regexp.MustCompile(`\b[A-Z][a-z]+[A-Z]\w*\b`)
)

// checkAdvice finds RPC names in error messages.
func checkAdvice(t *Tree) ([]Finding, error) {
	rpcs := make(map[string]bool)
	for _, f := range t.Files {
		if strings.HasSuffix(f.Path, ".proto") {
			for _, match := range rpcDeclared.FindAllSubmatch(f.Data, -1) {
				rpcs[string(match[1])] = true
			}
		}
	}
	var findings []Finding
	for _, f := range t.GoFiles() {
		if f.Generated || f.IsTest() || layerOf(f.Dir()) == testsLayer {
			continue
		}
		continued := false
		for i, line := range f.lines() {
			messages := errorText
			if continued || strings.Contains(line, "stateError(") {
				messages, continued = quoted, strings.HasSuffix(line, ",")
			}
			for _, text := range messages.FindAllStringSubmatch(line, -1) {
				for _, name := range severalWords.FindAllString(text[1], -1) {
					if rpcs[name] {
						findings = append(findings, Finding{
							Path: f.Path, Line: i + 1, What: fmt.Sprintf("error message mentions the RPC %s", name),
							Why: "the CLI and the SDKs use other names: describe the action, or name the command",
						})
					}
				}
			}
		}
	}
	return findings, nil
}

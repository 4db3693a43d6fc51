package tidy

import (
	"fmt"
	"regexp"
)

// reasonUsed matches an error reason in Go code, and reasonDeclared matches its protobuf declaration.
var (
	reasonUsed     = regexp.MustCompile(`\bReason_(REASON_[A-Z_]+)\b`)
	reasonDeclared = regexp.MustCompile(`^\s*(REASON_[A-Z_]+) = `)
)

// reasonsFile declares the error reasons.
const reasonsFile = "proto/flotilla/v1/error.proto"

// checkReasons finds error reasons that are declared but never used.
func checkReasons(t *Tree) ([]Finding, error) {
	used := map[string]bool{"REASON_UNSPECIFIED": true} // the zero value is never sent
	for _, f := range t.GoFiles() {
		if f.Generated || f.IsTest() || layerOf(f.Dir()) == sdkLayer || layerOf(f.Dir()) == testsLayer {
			continue
		}
		for _, match := range reasonUsed.FindAllSubmatch(f.Data, -1) {
			used[string(match[1])] = true
		}
	}
	file := t.File(reasonsFile)
	if file == nil {
		return nil, nil
	}
	var findings []Finding
	for i, line := range file.lines() {
		match := reasonDeclared.FindStringSubmatch(line)
		if match != nil && !used[match[1]] {
			findings = append(findings, Finding{
				Path: reasonsFile, Line: i + 1, What: fmt.Sprintf("no error uses the reason %s", match[1]),
				Why: "clients should not have to handle a reason that is never returned",
			})
		}
	}
	return findings, nil
}

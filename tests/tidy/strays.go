package tidy

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// topLevel lists the entries allowed in the repository root, in addition to Markdown files.
func topLevel() []string {
	return []string{
		".ci", "LICENSE", "Makefile", "buf.gen.yaml", "buf.yaml", "go.mod", "go.sum", "package.json",
		"docs", "examples", "gateway", "internal", "ops", "placement", "proto", "sdk", "shards", "tenancy", "tests",
	}
}

// apiKey matches an API key.
var apiKey = regexp.MustCompile(`flk_[a-z2-7]{16}_[a-z2-7]{52}`)

// checkStrays finds accidental leftovers: unexpected entries in the root, binary files, and credentials.
func checkStrays(t *Tree) ([]Finding, error) {
	var findings []Finding
	strays := make(map[string]bool)
	for _, f := range t.Files {
		first, _, nested := strings.Cut(f.Path, "/")
		switch {
		case !slices.Contains(topLevel(), first) && (nested || !strings.HasSuffix(first, ".md") && !strings.HasPrefix(first, ".")):
			if !strays[first] {
				strays[first] = true
				findings = append(findings, Finding{
					Path: first, What: "does not belong in the repository root",
					Why: "it is probably left over from a local run; if not, add it to the list in tests/tidy/strays.go",
				})
			}
		case f.InTestdata(), strings.HasPrefix(f.Path, "docs/pictures/") && strings.HasSuffix(f.Path, ".png"):
		case bytes.IndexByte(f.Data, 0) >= 0:
			findings = append(findings, Finding{
				Path: f.Path, What: "is a binary file",
				Why: "build output is not committed, and test input belongs in testdata",
			})
		default:
			if at := apiKey.FindIndex(f.Data); at != nil && !f.IsTest() {
				findings = append(findings, Finding{
					Path: f.Path, Line: 1 + bytes.Count(f.Data[:at[0]], []byte("\n")),
					What: fmt.Sprintf("contains an API key, %s...", f.Data[at[0]:at[0]+8]),
					Why:  "a committed secret stays in the history forever",
				})
			}
		}
	}
	return findings, nil
}

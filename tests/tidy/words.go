package tidy

import (
	"fmt"
	"go/ast"
	"go/token"
	"slices"
	"strings"
	"unicode"
)

// forbiddenWords maps the lowercase words in the glossary's "not" column to the preferred terms. Words that also have a
// legitimate meaning are left to reviewers: host (of shards), server and member (net/http, sets), cluster (all nodes together),
// epoch (of a namespace's ownership), bucket (of tokens, of a histogram), partition (of a work group), offset (in a file),
// timestamp (the protobuf type), project (the verb), region (of nodes).
func forbiddenWords() map[string]string {
	return map[string]string{
		"org": "tenant", "organization": "tenant", "account": "tenant",
		"database": "namespace", "keyspace": "namespace",
		"learner": "non-voting replica", "observer": "non-voting replica",
		"vacuum":  "compaction",
		"session": "lease",
		"script":  "procedure",
		"dlq":     "dead letter", "subscription": "watch", "subscriber": "watch",
		"migration": "move", "scheduler": "placement",
	}
}

// checkWords looks for forbidden words in exported names. It includes generated code, whose names come from the API's messages.
func checkWords(t *Tree) ([]Finding, error) {
	var findings []Finding
	for _, f := range t.GoFiles() {
		if f.IsTest() {
			continue
		}
		for _, id := range exportedNames(f.Syntax) {
			for _, word := range splitName(id.Name) {
				use, ok := forbiddenWords()[word]
				if !ok || isSignIn(f, word) || isOfAWS(f, id.Name, word) {
					continue
				}
				findings = append(findings, Finding{
					Path: f.Path, Line: t.line(id.Pos()),
					What: fmt.Sprintf("%s uses %q instead of %q", id.Name, word, use),
					Why:  "the project uses one term per concept; see the glossary in ARCHITECTURE.md",
				})
			}
		}
	}
	return findings, nil
}

// isSignIn reports whether word is "session" in sign-in code, where it is allowed because it does not mean a lease.
func isSignIn(f *File, word string) bool {
	return word == "session" && (strings.Contains(f.Path, "/sso") || f.Dir() == "placement/catalog/signin" || f.Path == "tenancy/principal.go" || f.Path == "placement/catalog/internal/store/keys.go" ||
		slices.Contains([]string{"tenancy/auth", "gateway/pipeline/intercept", "ops/cli/internal/target"}, f.Dir()))
}

// isOfAWS reports whether a word is used as an AWS term in the SQS code.
func isOfAWS(f *File, name, word string) bool {
	return word == "account" && (f.Dir() == "gateway/protocols/sqs" || strings.HasPrefix(name, "SQS"))
}

// exportedNames returns the exported names that a file declares: at the top
// level, as methods, and as fields and methods inside types.
func exportedNames(file *ast.File) []*ast.Ident {
	var names []*ast.Ident
	add := func(ids ...*ast.Ident) {
		for _, id := range ids {
			if id.IsExported() {
				names = append(names, id)
			}
		}
	}
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			add(decl.Name)
		case *ast.GenDecl:
			if decl.Tok == token.IMPORT {
				continue
			}
			for _, spec := range decl.Specs {
				switch spec := spec.(type) {
				case *ast.ValueSpec:
					add(spec.Names...)
				case *ast.TypeSpec:
					add(spec.Name)
					ast.Inspect(spec.Type, func(n ast.Node) bool {
						if field, ok := n.(*ast.Field); ok {
							add(field.Names...)
						}
						return true
					})
				}
			}
		}
	}
	return names
}

// splitName splits a Go name into its words, in lower case: DLQDepthMax is dlq,
// depth, max.
func splitName(name string) []string {
	var words []string
	runes := []rune(name)
	start := 0
	for i := 1; i <= len(runes); i++ {
		if i < len(runes) && !startsWord(runes, i) {
			continue
		}
		words = append(words, strings.ToLower(strings.Trim(string(runes[start:i]), "_")))
		start = i
	}
	return slices.DeleteFunc(words, func(word string) bool { return word == "" })
}

// startsWord reports whether a word begins at runes[i]. Words begin after an underscore, at the S of RangeStream, and at the second D of
// DLQDepth.
func startsWord(runes []rune, i int) bool {
	switch {
	case runes[i-1] == '_':
		return true
	case !unicode.IsUpper(runes[i]):
		return false
	case !unicode.IsUpper(runes[i-1]):
		return true
	}
	return i+1 < len(runes) && unicode.IsLower(runes[i+1])
}

package tidy

import (
	"path"
	"slices"
	"strings"
)

// checkPackageDocs requires every package to have a comment that starts as go doc expects.
func checkPackageDocs(t *Tree) ([]Finding, error) {
	var findings []Finding
	byDir := map[string][]*File{}
	for _, f := range t.GoFiles() {
		if !under(f.Dir(), "proto/gen") {
			byDir[f.Dir()] = append(byDir[f.Dir()], f)
		}
	}
	for dir, files := range byDir {
		if !slices.ContainsFunc(files, isDocumented) {
			findings = append(findings, Finding{
				Path: dir, What: "no file has a package comment that begins with \"Package " + files[0].Syntax.Name.Name + "\" or \"Command " + commandName(dir) + "\"",
				Why: "the package comment explains what a package is responsible for",
			})
		}
	}
	return findings, nil
}

func isDocumented(f *File) bool {
	doc := f.Syntax.Doc.Text()
	if f.Syntax.Name.Name == "main" {
		return hasWordPrefix(doc, "Command "+commandName(f.Dir()))
	}
	return hasWordPrefix(doc, "Package "+f.Syntax.Name.Name)
}

// commandName returns the name of the command in a directory. A sample application has a subdirectory for each language.
func commandName(dir string) string {
	if under(dir, examplesLayer) {
		dir = strings.TrimSuffix(dir, "/go")
	}
	return path.Base(dir)
}

// hasWordPrefix reports whether text is prefix, followed by white space and more text.
func hasWordPrefix(text, prefix string) bool {
	rest, ok := strings.CutPrefix(text, prefix)
	return ok && len(rest) > 1 && strings.ContainsAny(rest[:1], " \n") && strings.TrimSpace(rest) != ""
}

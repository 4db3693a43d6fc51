package tidy

import (
	"cmp"
	"fmt"
	"slices"
)

// Check is one rule of the repository.
type Check struct {
	// Name identifies the check. The testdata archive with the same name contains example violations.
	Name string
	// Run returns every violation of the rule. An error means that the rule could not be checked.
	Run func(*Tree) ([]Finding, error)
}

// Finding is one place that breaks a rule.
type Finding struct {
	// Path is relative to the root of the tree, with forward slashes.
	Path string
	// Line counts from 1; 0 is the file as a whole.
	Line int
	// What says what is wrong.
	What string
	// Why explains the purpose of the rule.
	Why string
}

// Place formats the finding without its Why field.
func (f Finding) Place() string {
	if f.Line == 0 {
		return fmt.Sprintf("%s: %s", f.Path, f.What)
	}
	return fmt.Sprintf("%s:%d: %s", f.Path, f.Line, f.What)
}

// String formats the finding, including its Why field.
func (f Finding) String() string { return f.Place() + ". Why: " + f.Why }

// Checks returns the rules that need no third-party program.
func Checks() []Check {
	return []Check{
		{Name: "imports", Run: checkImports},
		{Name: "gomod", Run: checkGoMod},
		{Name: "pure", Run: checkPure},
		{Name: "package_docs", Run: checkPackageDocs},
		{Name: "words", Run: checkWords},
		{Name: "reasons", Run: checkReasons},
		{Name: "advice", Run: checkAdvice},
		{Name: "markers", Run: checkMarkers},
		{Name: "orphan_testdata", Run: checkOrphanTestdata},
		{Name: "links", Run: checkLinks},
		{Name: "changelog", Run: checkChangelog},
		{Name: "test_command", Run: checkTestCommand},
		{Name: "test_patterns", Run: checkTestPatterns},
		{Name: "strays", Run: checkStrays},
	}
}

// generatedCheck is separate from Checks, because it needs buf and builds the code generators.
func generatedCheck() Check { return Check{Name: "generated", Run: checkGenerated} }

func sortFindings(findings []Finding) {
	slices.SortFunc(findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Line, b.Line), cmp.Compare(a.What, b.What))
	})
}

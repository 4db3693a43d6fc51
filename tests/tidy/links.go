package tidy

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	// link matches a relative Markdown link with an optional anchor.
	link = regexp.MustCompile(`\]\(([\w./-]*)(?:#([\w-]+))?\)`)
	// unlinked matches the characters of a heading that its anchor omits.
	unlinked = regexp.MustCompile(`[^\w -]`)
)

// checkLinks finds broken links between documents.
func checkLinks(t *Tree) ([]Finding, error) {
	var findings []Finding
	for i := range t.Files {
		f := &t.Files[i]
		if f.InTestdata() || !strings.HasSuffix(f.Path, ".md") {
			continue
		}
		inBlock := false
		for n, line := range f.lines() {
			if strings.HasPrefix(line, "```") {
				inBlock = !inBlock
			}
			if inBlock {
				continue // a call of a generic function looks like a link
			}
			for _, found := range link.FindAllStringSubmatch(line, -1) {
				if !t.leads(f, found[1], found[2]) {
					findings = append(findings, Finding{
						Path: f.Path, Line: n + 1, What: fmt.Sprintf("links to %q, which does not exist", strings.Trim(found[0], "]()")),
						Why: "readers rely on links: update them when you rename a file or heading",
					})
				}
			}
		}
	}
	return findings, nil
}

// leads reports whether a link's target exists, including its heading if it has an anchor.
func (t *Tree) leads(from *File, page, heading string) bool {
	to := from
	if page != "" {
		page = path.Join(from.Dir(), page)
		to = t.File(page)
	}
	if heading == "" || to == nil {
		return heading == "" && slices.ContainsFunc(t.Files, func(f File) bool { return under(f.Path, page) })
	}
	inBlock := false
	return slices.ContainsFunc(to.lines(), func(line string) bool {
		if strings.HasPrefix(line, "```") {
			inBlock = !inBlock
		}
		text := strings.TrimLeft(line, "#")
		return !inBlock && text != line && strings.ReplaceAll(unlinked.ReplaceAllString(strings.ToLower(strings.TrimSpace(text)), ""), " ", "-") == heading
	})
}

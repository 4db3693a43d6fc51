package document

import (
	"bytes"
	"errors"
	"fmt"

	"go.yaml.in/yaml/v3"
)

// meaningBytesMax limits the approximate size of a document after its aliases are expanded. A few lines of YAML with nested
// aliases can otherwise expand to more than a machine's memory.
const meaningBytesMax = 2 << 20

// comparedMax limits the number of key comparisons that parsing a document may need. The parsers compare each key of a table with
// all other keys of that table, which takes quadratic time. The limit corresponds to 20,000 keys in one table, and to about one
// second.
const comparedMax = 400_000_000

var errManyNames = errors.New("has too many keys in one table to parse quickly: publish it as JSON, or split the table")

// writtenOut maps each YAML anchor to the size of its value with all aliases expanded.
type writtenOut map[*yaml.Node]extent

// An extent holds the measurements of a YAML node after all its aliases are expanded. They include the number of key
// comparisons that parsing the node needs, and the error for a duplicate key if the node has one.
type extent struct {
	bytes, depth, compared int
	wrong                  error
}

// check rejects documents that expand too much or nest too deeply.
func (w writtenOut) check(document *yaml.Node) error {
	switch whole := w.of(document); {
	case whole.wrong != nil:
		return whole.wrong
	// The limit is one higher here, because the YAML parser wraps the content in an extra document node.
	case whole.depth > depthMax+1:
		return errTooDeep
	case whole.compared > comparedMax:
		return errManyNames
	case whole.bytes > meaningBytesMax:
		return fmt.Errorf("has aliases that expand to more than %d MiB: use fewer aliases", meaningBytesMax>>20)
	default:
		return nil
	}
}

// unique returns an error for the first duplicate key in a YAML mapping. The YAML library also detects duplicates, but its error
// would list every pair of equal keys.
func unique(table *yaml.Node) error {
	lines := make(map[string]int, len(table.Content)/2)
	for i := 0; i < len(table.Content); i += 2 {
		name := table.Content[i]
		if name.Kind != yaml.ScalarNode || name.ShortTag() == "!!merge" {
			continue
		}
		if first, twice := lines[name.Value]; twice {
			return fmt.Errorf("is not YAML: line %d: %.100q is already defined at line %d", name.Line, name.Value, first)
		}
		lines[name.Value] = name.Line
	}
	return nil
}

// checkNames rejects a TOML document whose tables have too many keys (see comparedMax). It estimates the number of keys by
// counting equals signs.
func checkNames(text []byte) error {
	compared, inTable, tables := 0, 0, make(map[string]bool)
	add := func(names int) { compared = min(compared+min(names*names, comparedMax+1), comparedMax+1) }
	for line := range bytes.Lines(text) {
		if line = bytes.TrimSpace(line); bytes.HasPrefix(line, []byte("[")) && bytes.HasSuffix(line, []byte("]")) && !bytes.ContainsRune(line, ',') {
			add(inTable)
			inTable, tables[string(line)] = 0, true
			continue
		}
		inTable += bytes.Count(line, []byte("="))
	}
	add(inTable)
	add(len(tables))
	if compared > comparedMax {
		return errManyNames
	}
	return nil
}

func (w writtenOut) of(node *yaml.Node) extent {
	if node.Kind == yaml.AliasNode {
		// If an alias refers to a node that contains it, that node has not been measured yet, so its extent is zero. The YAML
		// library rejects such an alias later, when it decodes the document.
		return w[node.Alias]
	}
	whole := extent{bytes: len(node.Value) + 1}
	if node.Kind == yaml.MappingNode {
		whole.compared = min(len(node.Content)/2, comparedMax)
		whole.compared = min(whole.compared*whole.compared, comparedMax+1)
		whole.wrong = unique(node)
	}

	for _, part := range node.Content {
		in := w.of(part)
		whole.compared = min(whole.compared+in.compared, comparedMax+1)
		if whole.wrong == nil {
			whole.wrong = in.wrong
		}
		whole.bytes = min(whole.bytes+in.bytes, meaningBytesMax+1)
		whole.depth = max(whole.depth, in.depth)
	}

	if node.Kind != yaml.ScalarNode {
		whole.depth++
	}
	if node.Anchor != "" {
		w[node] = whole
	}
	return whole
}

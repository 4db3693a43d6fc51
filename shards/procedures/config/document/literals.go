package document

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
	"go.yaml.in/yaml/v3"
)

// Literals returns the values of a YAML or TOML document in the same structure as Parse. The difference is that each number,
// boolean and date is returned as a string, exactly as it is written in the document. Literals returns nil for other content
// types, and for a document that cannot be parsed.
func Literals(contentType string, body []byte) (value any) {
	if structured(contentType) == TOML {
		text, err := plain(body)
		if err != nil || toml.Unmarshal(quotedTOML(text), &value) != nil {
			return nil
		}
		return value
	}
	document := parsedYAML(contentType, body)
	if document == nil || (writtenOut{}).check(document) != nil {
		return nil
	}
	eachScalar(document, func(node *yaml.Node, _ bool) {
		if node.ShortTag() != "!!merge" {
			node.Tag = "!!str"
		}
	})
	if document.Decode(&value) != nil {
		return nil
	}
	return value
}

// parsedYAML parses a YAML document. It returns nil if the content type is not YAML, or if the document is invalid.
func parsedYAML(contentType string, body []byte) *yaml.Node {
	if structured(contentType) != YAML {
		return nil
	}
	var document yaml.Node
	if text, err := plain(body); err != nil || yaml.Unmarshal(text, &document) != nil {
		return nil
	}
	return &document
}

// eachScalar visits the scalars below a node, without following aliases.
func eachScalar(node *yaml.Node, visit func(scalar *yaml.Node, isKey bool)) {
	for i, part := range node.Content {
		if part.Kind == yaml.ScalarNode {
			visit(part, node.Kind == yaml.MappingNode && i%2 == 0)
		}
		eachScalar(part, visit)
	}
}

// quotedTOML puts quotes around the numbers and dates of a TOML document.
func quotedTOML(text []byte) []byte {
	var quoted []byte
	var copied uint32
	var quote func(*unstable.Node)
	quote = func(node *unstable.Node) {
		switch node.Kind {
		case unstable.Integer, unstable.Float, unstable.LocalDate, unstable.LocalTime, unstable.LocalDateTime, unstable.DateTime:
			quoted = fmt.Appendf(quoted, "%s'%s'", text[copied:node.Raw.Offset], node.Data)
			copied = node.Raw.Offset + node.Raw.Length
		default:
			for children := node.Children(); children.Next(); {
				quote(children.Node())
			}
		}
	}
	var parser unstable.Parser
	for parser.Reset(text); parser.NextExpression(); {
		quote(parser.Expression())
	}
	return append(quoted, text[copied:]...)
}

var leadingZero = regexp.MustCompile(`^[-+]?0_*\d[\d_]*$`)

// CheckLeadingZeros rejects a YAML integer with a leading zero, such as 01234, which different readers take for 668, 1234 or text.
// It applies only to new text. Parse accepts such integers, because stored versions can contain them.
func CheckLeadingZeros(contentType string, body []byte) (err error) {
	document := parsedYAML(contentType, body)
	if document == nil {
		return nil
	}
	eachScalar(document, func(node *yaml.Node, isKey bool) {
		if err == nil && !isKey && (node.Style == 0 || node.ShortTag() != "!!str") && leadingZero.MatchString(node.Value) {
			err = fmt.Errorf("line %d: %.50s could be octal, decimal or text: quote it, or write a decimal number without a leading zero", node.Line, node.Value)
		}
	})
	return err
}

// These patterns match the unquoted scalars that are numbers in YAML 1.1, and in the core schema of YAML 1.2, respectively.
var (
	numberIn11 = regexp.MustCompile(`^[-+]?(0b[01_]+|0[0-7_]*|0x[\da-fA-F_]+|[1-9][\d_]*(:[0-5]?\d)*|` +
		`(\d[\d_]*\.[\d_]*|\.\d[\d_]*)([eE][-+]\d+)?|\d[\d_]*(:[0-5]?\d)+\.[\d_]*)$`)
	numberIn12 = regexp.MustCompile(`^(0o[0-7]+|0x[\da-fA-F]+|[-+]?(\.\d+|\d+(\.\d*)?)([eE][-+]?\d+)?)$`)
	// octalIn11 matches the numbers whose octal and decimal values differ.
	octalIn11 = regexp.MustCompile(`^[-+]?0+[1-7][0-7]+$`)
)

// warningsMax is the maximum number of ambiguous values for which Warnings returns a separate warning.
const warningsMax = 10

// Warnings describes the numbers of a YAML document that YAML 1.1 and 1.2 read differently.
func Warnings(contentType string, body []byte) (warnings []string) {
	document := parsedYAML(contentType, body)
	if document == nil {
		return nil
	}
	count := 0
	eachScalar(document, func(node *yaml.Node, isKey bool) {
		if isKey || node.Style != 0 { // quoted and tagged values are unambiguous
			return
		}
		if difference := differenceOf(node.Value); difference != "" {
			if count++; count <= warningsMax {
				warnings = append(warnings, fmt.Sprintf("line %d: %.50s is %s: quote it, or write a plain decimal number", node.Line, node.Value, difference))
			}
		}
	})
	if count > warningsMax {
		warnings = append(warnings, fmt.Sprintf("YAML 1.1 and 1.2 read %d more values differently", count-warningsMax))
	}
	return warnings
}

// differenceOf describes how YAML 1.1 and YAML 1.2 differ in reading an unquoted scalar as a number. It returns "" if they do not
// differ.
func differenceOf(text string) string {
	if text == "" || !strings.Contains("+-.0123456789", text[:1]) {
		return ""
	}
	switch in11, in12 := numberIn11.MatchString(text), numberIn12.MatchString(text); {
	case octalIn11.MatchString(text):
		return "octal in YAML 1.1 and decimal in YAML 1.2"
	case in11 && !in12:
		return "a number in YAML 1.1 and a string in YAML 1.2"
	case in12 && !in11:
		return "a string in YAML 1.1 and a number in YAML 1.2"
	default:
		return ""
	}
}

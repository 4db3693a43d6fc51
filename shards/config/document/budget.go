package document

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

// A small schema can use hours of CPU: through double recursion, large enums over many items, or patterns
// on long strings. All costly work is therefore counted in advance. The library has no budget, so the count
// hooks into its early format check, and an extension handles constants and enums.

const (
	// budgetMax is what a check may cost. A unit takes some 100 ns.
	budgetMax = 6_000_000
	// schemaPartsMax is how many values a schema has: the time to understand it grows with the square.
	schemaPartsMax = 10_000
	// numberBytesMax and exponentMax are for numbers: the library works with all of their digits.
	numberBytesMax = 400
	exponentMax    = 400
)

// errTooComplex ends a check that costs too much.
var errTooComplex = errors.New("the schema is too complex to validate this document: use fewer references, alternatives and patterns")

// budget is what is left for a check.
type budget struct{ left int }

func (b *budget) spend(units int) {
	if b.left -= units; b.left < 0 {
		panic(errTooComplex) //nolint:forbidigo // the library has no other way out; end catches it
	}
}

// end is deferred by the function that has the budget, and returns errTooComplex from it.
func (*budget) end(err *error) {
	if thrown := recover(); thrown == errTooComplex { //nolint:errorlint // it is what spend throws, unwrapped
		*err = errTooComplex
	} else if thrown != nil {
		panic(thrown) //nolint:forbidigo // it is none of ours
	}
}

// part is a schema within a schema. It implements jsonschema.SchemaExt.
type part struct {
	budget *budget
	// each is what it costs for every value, and unique says that the parts of one are compared.
	each   int
	unique bool
	// What the library would do uncounted.
	constant *any
	// values are those of an enumeration: its texts are also looked up, as there may be many.
	values []any
	texts  map[string]bool
	format *jsonschema.Format
}

// part takes over from the library what that has just understood of a schema.
func (b *budget) part(c *jsonschema.CompilerContext, keywords map[string]any) (jsonschema.SchemaExt, error) {
	schema := c.Enqueue(nil) // it is in the queue already
	p := &part{budget: b, each: 5, constant: schema.Const, format: schema.Format}
	if schema.Enum != nil {
		p.values, p.texts = schema.Enum.Values, make(map[string]bool)
		for _, value := range p.values {
			if text, ok := value.(string); ok {
				p.texts[text] = true
			}
		}
	}
	p.unique, _ = keywords["uniqueItems"].(bool)
	for _, walked := range []string{"allOf", "anyOf", "oneOf", "required", "patternProperties", "dependencies", "dependentRequired", "dependentSchemas"} {
		p.each += 3 * entries(keywords[walked])
	}
	schema.Const, schema.Enum = nil, nil
	schema.Format = &jsonschema.Format{Name: "value", Validate: p.begin}
	if p.format != nil {
		schema.Format.Name = p.format.Name
	}
	if schema.Format.Name == "regex" { // the library has its own way with these
		schema.Format.Name = "regular expression"
	}
	return p, nil
}

// entries counts those of a keyword, and those of lists in it.
func entries(keyword any) int {
	switch v := keyword.(type) {
	case []any:
		return len(v)
	case map[string]any:
		n := len(v)
		for _, inner := range v { //tidy:order it is a sum
			if list, ok := inner.([]any); ok {
				n += len(list)
			}
		}
		return n
	default:
		return 0
	}
}

// begin is called before a value is checked for more than its type.
func (p *part) begin(value any) error {
	units := p.each
	switch v := value.(type) {
	case string:
		units += len(v) / 16
	case []any:
		units += 3 * len(v)
	case map[string]any:
		units += 3 * len(v)
	}
	p.budget.spend(units)
	if p.unique {
		p.budget.spend(20 * count(value))
	}
	if p.format == nil {
		return nil
	}
	if text, ok := value.(string); ok && p.format.Name == "regex" {
		_, err := p.budget.pattern(text)
		return err
	}
	return p.format.Validate(value)
}

// Validate implements jsonschema.SchemaExt.
func (p *part) Validate(c *jsonschema.ValidatorContext, value any) {
	is := func(other any) bool {
		p.budget.spend(5 * count(other))
		same, err := c.Equals(value, other)
		return same && err == nil
	}
	if p.constant != nil && !is(*p.constant) {
		c.AddError(&kind.Const{Got: value, Want: *p.constant})
	}
	if p.values == nil {
		return
	}
	text, isText := value.(string)
	if found := p.texts[text]; isText && found || !isText && slices.ContainsFunc(p.values, is) {
		return
	}
	c.AddError(&kind.Enum{Got: value, Want: p.values})
}

// count is how many values there are in one, itself included.
func count(value any) int {
	n := 1
	switch v := value.(type) {
	case []any:
		for _, part := range v {
			n += count(part)
		}
	case map[string]any:
		for _, part := range v { //tidy:order it is a sum
			n += count(part)
		}
	}
	return n
}

// pattern is a jsonschema.RegexpEngine.
func (b *budget) pattern(text string) (jsonschema.Regexp, error) {
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, fmt.Errorf("is no regular expression: %w", err)
	}
	size := steps(parsed)
	b.spend(size)
	compiled, err := regexp.Compile(text)
	if err != nil {
		return nil, fmt.Errorf("is no regular expression: %w", err)
	}
	return &pattern{compiled, b, size}, nil
}

// steps is how many a pattern has once its repetitions are written out.
func steps(p *syntax.Regexp) int {
	n := 1
	if p.Op == syntax.OpLiteral {
		n = len(p.Rune)
	}
	for _, part := range p.Sub {
		n += steps(part)
	}
	if p.Op == syntax.OpRepeat {
		n *= max(p.Min, p.Max, 1)
	}
	return n
}

// pattern implements jsonschema.Regexp.
type pattern struct {
	*regexp.Regexp
	budget *budget
	size   int
}

// MatchString implements jsonschema.Regexp.
func (p *pattern) MatchString(text string) bool {
	p.budget.spend(1 + p.size*len(text)/10)
	return p.Regexp.MatchString(text)
}

// checkNumbers rejects numbers that no application can read, and returns their path.
func checkNumbers(value any) (path string, err error) {
	switch v := value.(type) {
	case json.Number:
		_, exponent, _ := strings.Cut(strings.ToLower(v.String()), "e")
		if n, err := strconv.Atoi(exponent); len(v) > numberBytesMax || exponent != "" && (err != nil || max(n, -n) > exponentMax) {
			return "", fmt.Errorf("the number %.20s… is too large or too long to be checked", v)
		}
	case []any:
		for i, part := range v {
			if path, err := checkNumbers(part); err != nil {
				return "/" + strconv.Itoa(i) + path, err
			}
		}
	case map[string]any:
		for name, part := range v { //tidy:order any of the wrong ones is told
			if path, err := checkNumbers(part); err != nil {
				return "/" + name + path, err
			}
		}
	}
	return "", nil
}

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

// Validating a document against a small schema can take hours of CPU time, for example if the schema recurses twice per level,
// applies a large enum to many items, or matches patterns against long strings. All costly work is therefore charged to a budget
// before it is done.
//
// The JSON Schema library has no such budget, so this file adds one. It gives every subschema a custom format check, which the
// library calls early for each value, and which charges the budget. It also checks the const and enum keywords itself, so that it
// can charge for their comparisons.

const (
	// budgetMax limits the cost of one validation. A unit takes about 100 ns.
	budgetMax = 6_000_000
	// schemaPartsMax limits the JSON values in a schema, because compilation takes quadratic time.
	schemaPartsMax = 10_000
	// numberBytesMax and exponentMax limit the length and the exponent of a number. The schema library computes with arbitrary
	// precision, so a huge number would be expensive to validate.
	numberBytesMax = 400
	exponentMax    = 400
)

// errTooComplex aborts a validation that exceeds its budget.
var errTooComplex = errors.New("the schema is too complex to validate this document: use fewer references, alternatives and patterns")

// budget holds the number of cost units that a validation may still spend (see budgetMax).
type budget struct{ left int }

func (b *budget) spend(units int) {
	if b.left -= units; b.left < 0 {
		panic(errTooComplex) //nolint:forbidigo // a panic is the only way to abort the library, and budget.end recovers it
	}
}

// end must be deferred by the function that uses the budget. It converts the panic from spend into errTooComplex.
func (*budget) end(err *error) {
	if thrown := recover(); thrown == errTooComplex { //nolint:errorlint // spend panics with the unwrapped error
		*err = errTooComplex
	} else if thrown != nil {
		panic(thrown) //nolint:forbidigo // the panic is not from spend
	}
}

// part is a subschema that charges its work to a budget. It implements jsonschema.SchemaExt.
type part struct {
	budget *budget
	// each is the base cost of validating one value. unique is true if the subschema sets uniqueItems, which compares all
	// elements of an array with each other.
	each   int
	unique bool
	// The remaining fields are keywords that part checks itself, because the library would not count their cost.
	constant *any
	// values lists the values of the enum keyword. The map texts holds those values that are strings, so that a large enum of
	// strings can be searched quickly.
	values []any
	texts  map[string]bool
	format *jsonschema.Format
}

// part is called by the schema library for each subschema that it has compiled. It changes the subschema so that validation is
// charged to the budget: it removes the const and enum checks, and replaces the format check with part.begin. It returns an
// extension that performs the removed checks and charges for them.
func (b *budget) part(c *jsonschema.CompilerContext, keywords map[string]any) (jsonschema.SchemaExt, error) {
	schema := c.Enqueue(nil) // with a nil path, Enqueue returns the schema that is being compiled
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
	// The library checks the format "regex" itself, and would not call p.begin for it. The format is therefore renamed.
	if schema.Format.Name == "regex" {
		schema.Format.Name = "regular expression"
	}
	return p, nil
}

// entries counts the entries of a keyword's value, including the entries of lists within an object.
func entries(keyword any) int {
	switch v := keyword.(type) {
	case []any:
		return len(v)
	case map[string]any:
		n := len(v)
		for _, inner := range v { //tidy:order because only the sum counts
			if list, ok := inner.([]any); ok {
				n += len(list)
			}
		}
		return n
	default:
		return 0
	}
}

// begin charges the budget for validating a value, and then checks the value's format. The schema library calls begin as the
// subschema's format check, right after it has checked the value's type.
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
	if p.constant == nil && p.values == nil {
		return
	}
	integer, isInteger := integerOf(value)
	is := func(other any) bool {
		p.budget.spend(5 * count(other))
		// The library compares numbers with arbitrary precision, which is much slower.
		if isInteger {
			if otherInteger, ok := integerOf(other); ok {
				return integer == otherInteger
			}
		}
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

// integerOf returns the value of a number that is written as an integer and fits in 64 bits.
func integerOf(value any) (int64, bool) {
	number, ok := value.(json.Number)
	if !ok {
		return 0, false
	}
	integer, err := number.Int64()
	return integer, err == nil
}

// count returns the number of JSON values in a value, including the value itself.
func count(value any) int {
	n := 1
	switch v := value.(type) {
	case []any:
		for _, part := range v {
			n += count(part)
		}
	case map[string]any:
		for _, part := range v { //tidy:order because only the sum counts
			n += count(part)
		}
	}
	return n
}

// pattern compiles a regular expression whose compilation and matching are charged to the budget. It is a
// jsonschema.RegexpEngine.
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

// steps estimates the size of a pattern with its repetitions expanded.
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

// checkNumbers returns an error if a value contains a number that is too long or too large for any application to read. It also
// returns the path of that number.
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
		for name, part := range v { //tidy:order because any invalid value may be reported
			if path, err := checkNumbers(part); err != nil {
				return "/" + name + path, err
			}
		}
	}
	return "", nil
}

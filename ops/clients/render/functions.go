package render

import (
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A function is a built-in function that templates can call.
type function struct {
	// usage lists the argument names, for error messages.
	usage string
	// least is the number of required arguments. A variadic function also accepts more.
	least    int
	variadic bool
	// constant is true if a call costs a fixed number of steps (see stepsMax), regardless of the size of its arguments or result.
	constant bool
	do       func(*call) any
}

// takes defines a function from its usage string. A trailing "..." makes it variadic, and arguments in brackets are optional.
func takes(usage string, do func(*call) any) function {
	return function{usage: usage, least: len(strings.Fields(usage)) - strings.Count(usage, "["), variadic: strings.Contains(usage, "..."), do: do}
}

func constant(f function) function {
	f.constant = true
	return f
}

// functions returns all functions by name. The value that a function operates on is its last argument, so that
// it can be piped in.
func functions() map[string]function {
	last := func(c *call) any { return c.args[len(c.args)-1] } // execution.call has already handled short-circuiting
	return map[string]function{
		// These are the built-in functions of text/template.
		"and":      constant(takes("VALUE...", last)),
		"or":       constant(takes("VALUE...", last)),
		"not":      constant(takes("VALUE", func(c *call) any { return !isTrue(c.args[0]) })),
		"eq":       takes("A B...", equalsAny),
		"ne":       takes("A B", func(c *call) any { return equalsAny(c) == false }),
		"lt":       ordering(func(order int) bool { return order < 0 }),
		"le":       ordering(func(order int) bool { return order <= 0 }),
		"gt":       ordering(func(order int) bool { return order > 0 }),
		"ge":       ordering(func(order int) bool { return order >= 0 }),
		"len":      constant(takes("VALUE", length)),
		"index":    constant(takes("VALUE INDEX...", index)),
		"slice":    constant(takes("VALUE [FROM] [TO]...", slice)),
		"print":    takes("[VALUE]...", func(c *call) any { return fmt.Sprint(c.printable(0)...) }),
		"println":  takes("[VALUE]...", func(c *call) any { return fmt.Sprintln(c.printable(0)...) }),
		"printf":   takes("FORMAT [VALUE]...", printf),
		"urlquery": takes("[VALUE]...", func(c *call) any { return url.QueryEscape(fmt.Sprint(c.printable(0)...)) }),

		// These functions read keys, documents, services and the environment. See data.go.
		"key":           constant(takes("KEY", key)),
		"keyOrDefault":  constant(takes("KEY DEFAULT", keyOrDefault)),
		"keyExists":     constant(takes("KEY", func(c *call) any { return c.ask(kindKey) != nil })),
		"keys":          constant(takes("PREFIX", keys)),
		"keysOrNone":    constant(takes("PREFIX", func(c *call) any { return c.ask(kindKeys) })),
		"ls":            takes("FOLDER", func(c *call) any { return folder(c, false) }),
		"tree":          takes("FOLDER", func(c *call) any { return folder(c, true) }),
		"config":        constant(takes("NAME", func(c *call) any { return documentOf(c).value })),
		"configText":    constant(takes("NAME", func(c *call) any { return documentOf(c).text })),
		"service":       constant(takes("NAME", service)),
		"serviceOrNone": constant(takes("NAME", func(c *call) any { return c.ask(kindService) })),
		"services":      constant(takes("PREFIX", services)),
		"env":           takes("NAME", env),

		// These functions guard against missing or incomplete data.
		"default": constant(takes("DEFAULT VALUE", orDefault)),
		"atLeast": constant(takes("COUNT LIST", atLeast)),
		"fail":    takes("MESSAGE", func(c *call) any { return c.fail(errors.New(c.text(0))) }),

		// These functions work on lists.
		"where":   takes("FIELD VALUE LIST", where),
		"groupBy": takes("FIELD LIST", groupBy),
		"pluck":   takes("FIELD LIST", pluck),
		"join":    takes("SEPARATOR LIST", join),
		"split":   takes("SEPARATOR TEXT", split),

		// These functions work on strings.
		"toLower":      onText(strings.ToLower),
		"toUpper":      onText(strings.ToUpper),
		"trimSpace":    onText(strings.TrimSpace),
		"base64Encode": onText(func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }),
		"trimPrefix":   takes("PREFIX TEXT", func(c *call) any { return strings.TrimPrefix(c.text(1), c.text(0)) }),
		"trimSuffix":   takes("SUFFIX TEXT", func(c *call) any { return strings.TrimSuffix(c.text(1), c.text(0)) }),
		"hasPrefix":    takes("PREFIX TEXT", func(c *call) any { return strings.HasPrefix(c.text(1), c.text(0)) }),
		"contains":     takes("PART TEXT", func(c *call) any { return strings.Contains(c.text(1), c.text(0)) }),
		"replaceAll":   takes("OLD NEW TEXT", func(c *call) any { return c.replace(c.text(2), c.text(0), c.text(1)) }),
		"indent":       takes("SPACES TEXT", indent),
		"word":         takes("TEXT", word),
		"toJSON":       takes("VALUE", func(c *call) any { return c.result(toJSON(c.args[0])) }),
		"parseJSON":    takes("TEXT", func(c *call) any { return c.result(fromJSON([]byte(c.text(0)))) }),

		// These functions work on integers.
		"parseInt": takes("TEXT", func(c *call) any { return c.whole(0) }),
		"add":      arithmetic((*big.Int).Add),
		"sub":      arithmetic((*big.Int).Sub),
		"mul":      arithmetic((*big.Int).Mul),
		"div":      takes("A B", divide),
	}
}

// A call holds the arguments of one function call, and its first error. After an error, the result is ignored.
type call struct {
	args []any
	data *data
	// steps is the cost of any extra work that is not reflected in the size of the arguments or the result.
	steps int
	err   error
}

func (c *call) fail(err error) any {
	if c.err == nil {
		c.err = err
	}
	return nil
}

func (c *call) result(value any, err error) any {
	c.fail(err)
	return value
}

// fits reports whether a string of this size is within the output limit, and fails the call if it is not.
func (c *call) fits(bytes int) bool {
	if bytes > outputBytesMax {
		c.fail(errTooLarge)
	}
	return c.err == nil
}

func (c *call) text(i int) string { return c.textOf(c.args[i]) }

func (c *call) textOf(value any) string {
	text, err := textOf(value)
	c.fail(err)
	return text
}

// whole returns argument i as an integer. It also parses strings, because the values of keys are strings.
func (c *call) whole(i int) int64 {
	if number, ok := bare(c.args[i]).(int64); ok {
		return number
	}
	number, err := strconv.ParseInt(strings.TrimSpace(c.text(i)), 10, 64)
	if err != nil {
		c.fail(fmt.Errorf("argument %d is not an integer", i+1))
	}
	return number
}

func (c *call) list(i int) []any {
	list, ok := c.args[i].([]any)
	if !ok {
		c.fail(fmt.Errorf("argument %d is %s, not a list", i+1, kindOf(c.args[i])))
	}
	return list
}

// printable returns the call's arguments, starting at the given index. It fails the call if any of them cannot be printed, or if
// they are too large in total.
func (c *call) printable(from int) []any {
	bytes := 0
	for _, arg := range c.args[from:] {
		bytes += len(c.textOf(arg))
	}
	if !c.fits(bytes) {
		return nil
	}
	return c.args[from:]
}

func (c *call) replace(text, old, with string) string {
	if !c.fits(len(text) + strings.Count(text, old)*(len(with)-len(old))) {
		return ""
	}
	return strings.ReplaceAll(text, old, with)
}

func onText(change func(string) string) function {
	return takes("TEXT", func(c *call) any { return change(c.text(0)) })
}

func equalsAny(c *call) any {
	for _, other := range c.args[1:] {
		if same, err := equal(c.args[0], other); same || err != nil {
			return c.result(same, err)
		}
	}
	return false
}

func ordering(holds func(order int) bool) function {
	return takes("A B", func(c *call) any {
		order, err := compare(c.args[0], c.args[1])
		return c.result(holds(order), err)
	})
}

func length(c *call) any {
	length, ok := lengthOf(c.args[0])
	if !ok {
		return c.fail(fmt.Errorf("%s has no length", kindOf(c.args[0])))
	}
	return int64(length)
}

// index returns nil for a key that is missing from a map, so that templates can look up optional fields.
func index(c *call) any {
	value := c.args[0]
	for i := 1; i < len(c.args) && value != nil; i++ {
		if table, ok := value.(map[string]any); ok {
			value = table[c.text(i)]
			continue
		}
		size, ok := lengthOf(value)
		if !ok {
			return c.fail(fmt.Errorf("%s has no items", kindOf(value)))
		}
		at := c.whole(i)
		if at < 0 || at >= int64(size) {
			return c.fail(fmt.Errorf("%s of length %d has no item %d", kindOf(value), size, at))
		}
		switch items := value.(type) {
		case string:
			value = int64(items[at])
		case []any:
			value = items[at]
		}
	}
	return value
}

func slice(c *call) any {
	size, _ := lengthOf(c.args[0])
	from, to := int64(0), int64(size)
	if len(c.args) > 1 {
		from = c.whole(1)
	}
	if len(c.args) > 2 {
		to = c.whole(2)
	}
	if from < 0 || from > to || to > int64(size) {
		return c.fail(fmt.Errorf("%d to %d is out of range for length %d", from, to, size))
	}
	if text, ok := c.args[0].(string); ok {
		return text[from:to]
	}
	if list := c.list(0); c.err == nil {
		return list[from:to]
	}
	return nil
}

// unboundedVerb matches the printf verbs that can produce a large output from a small input: verbs with a large or variable
// width, and verbs with an argument index, which can repeat an argument.
var unboundedVerb = regexp.MustCompile(`%[-+# .\d]*(\*|\[|\d{4})`)

func printf(c *call) any {
	format, args := c.text(0), c.printable(1)
	if unboundedVerb.MatchString(strings.ReplaceAll(format, "%%", "")) {
		return c.fail(errors.New("a format cannot have *, [n] or a width of more than 999"))
	}
	formatted := slices.Clone(args)
	for i, arg := range args {
		if _, isText := arg.(string); !isText {
			formatted[i] = printfArgument{arg}
		}
	}
	text := fmt.Sprintf(format, formatted...)
	if strings.Contains(text, "%!") && !strings.Contains(format+fmt.Sprint(args...), "%!") { // fmt marks formatting errors with "%!"
		return c.fail(fmt.Errorf("the format %q does not match its arguments", format))
	}
	return text
}

// orDefault implements the template function "default". It returns the default only if the value is missing or an empty string.
// It does not replace false or 0, because those are deliberate values.
func orDefault(c *call) any {
	if c.args[1] == nil || c.args[1] == "" {
		return c.args[0]
	}
	return c.args[1]
}

func atLeast(c *call) any {
	least, list := c.whole(0), c.list(1)
	if int64(len(list)) < least {
		return c.fail(missing("the list has %d of the %d required items", len(list), least))
	}
	return list
}

// fieldsOf returns one field of each item. The first argument is the field's path, such as Metadata.team. A missing top-level
// field is an error, while a missing nested field yields nil.
func fieldsOf(c *call, items []any) []any {
	path, values := strings.Split(c.text(0), "."), make([]any, len(items))
	for i, item := range items {
		value, err := field(item, path[:1]) // a misspelled field must be an error, not an empty result
		if err != nil {
			c.fail(err)
			break
		}
		values[i], _ = field(value, path[1:])
	}
	return values
}

func where(c *call) any {
	wanted, items, found := c.text(1), c.list(2), []any{}
	for i, value := range fieldsOf(c, items) {
		if value != nil && c.textOf(value) == wanted {
			found = append(found, items[i])
		}
	}
	return found
}

func groupBy(c *call) any {
	items, groups := c.list(1), make(map[string]any)
	for i, value := range fieldsOf(c, items) {
		name := ""
		if value != nil {
			name = c.textOf(value)
		}
		group, _ := groups[name].([]any)
		groups[name] = append(group, items[i])
	}
	return groups
}

func pluck(c *call) any { return fieldsOf(c, c.list(1)) }

func join(c *call) any {
	separator, texts, bytes := c.text(0), []string(nil), 0
	for _, item := range c.list(1) {
		text := c.textOf(item)
		texts, bytes = append(texts, text), bytes+len(text)+len(separator)
	}
	if !c.fits(bytes) {
		return nil
	}
	return strings.Join(texts, separator)
}

func split(c *call) any {
	const bytesPerPart = 16
	separator, text, parts := c.text(0), c.text(1), []any{}
	if text != "" && c.fits(bytesPerPart*strings.Count(text, separator)) {
		for part := range strings.SplitSeq(text, separator) {
			parts = append(parts, part)
		}
	}
	return parts
}

func indent(c *call) any {
	spaces, text := c.whole(0), c.text(1)
	if spaces < 0 || spaces > 999 {
		return c.fail(errors.New("the indent must be 0 to 999 spaces"))
	}
	if !c.fits(len(text) + int(spaces)*(strings.Count(text, "\n")+1)) {
		return nil
	}
	var out strings.Builder
	for line := range strings.Lines(text) {
		if line != "\n" {
			out.WriteString(strings.Repeat(" ", int(spaces)))
		}
		out.WriteString(line)
	}
	return out.String()
}

var notInWords = regexp.MustCompile(`[^A-Za-z0-9._-]`)

// word replaces special characters with underscores, so that a string is safe as a name in any configuration language.
func word(c *call) any { return notInWords.ReplaceAllString(c.text(0), "_") }

func arithmetic(operation func(result, a, b *big.Int) *big.Int) function {
	return takes("A B", func(c *call) any { return calculate(c, operation) })
}

func divide(c *call) any {
	if c.whole(1) == 0 {
		return c.fail(errors.New("division by zero"))
	}
	return calculate(c, (*big.Int).Quo)
}

func calculate(c *call, operation func(result, a, b *big.Int) *big.Int) any {
	result := operation(new(big.Int), big.NewInt(c.whole(0)), big.NewInt(c.whole(1)))
	if !result.IsInt64() {
		return c.fail(errors.New("the result overflows 64 bits"))
	}
	return result.Int64()
}

package queue

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"unicode/utf8"
)

// The hash of the canonical form is stored, so changing that form requires a new feature level.

const (
	// canonicalBytesPerUnit is the amount of JSON whose conversion counts as one unit of work.
	canonicalBytesPerUnit = 64
	// canonicalDepthMax bounds the cost of a conversion, because each level of objects is copied to sort its members.
	canonicalDepthMax = 32
)

// canonicalJSON returns the same JSON text for all spellings of a value. It ignores white space, escapes, the notation of numbers
// and timestamps, the order of members, and members that are null. It returns other bodies, and JSON that is nested too deeply, unchanged.
func canonicalJSON(body []byte) []byte {
	if !utf8.Valid(body) || !json.Valid(body) {
		return body
	}
	c := canonicalizer{rest: body, out: make([]byte, 0, len(body))}
	if !c.value(0) {
		return body
	}
	return c.out
}

// A canonicalizer converts valid JSON.
type canonicalizer struct{ rest, out []byte }

// peek returns the first byte of the next token that is not a separator.
func (c *canonicalizer) peek() byte {
	for c.rest[0] <= ' ' || c.rest[0] == ',' || c.rest[0] == ':' {
		c.rest = c.rest[1:]
	}
	return c.rest[0]
}

func (c *canonicalizer) take(n int) (token []byte) {
	token, c.rest = c.rest[:n], c.rest[n:]
	return token
}

// value converts the next value. It returns false if that is nested too deeply.
func (c *canonicalizer) value(depth int) bool {
	switch c.peek() {
	case '{':
		return depth < canonicalDepthMax && c.object(depth+1)
	case '[':
		return depth < canonicalDepthMax && c.array(depth+1)
	case '"':
		c.text()
	case 't', 'n':
		c.out = append(c.out, c.take(len("true"))...)
	case 'f':
		c.out = append(c.out, c.take(len("false"))...)
	default:
		c.number(c.take(len(c.rest) - len(bytes.TrimLeft(c.rest, "0123456789+-.eE"))))
	}
	return true
}

func (c *canonicalizer) array(depth int) bool {
	c.out = append(c.out, c.take(1)...)
	for first := true; c.peek() != ']'; first = false {
		if !first {
			c.out = append(c.out, ',')
		}
		if !c.value(depth) {
			return false
		}
	}
	c.out = append(c.out, c.take(1)...)
	return true
}

func (c *canonicalizer) object(depth int) bool {
	c.out = append(c.out, c.take(1)...)
	start := len(c.out)
	var members [][]byte
	for c.peek() != '}' {
		from := len(c.out)
		c.text()
		c.out = append(c.out, ':')
		isNull := c.peek() == 'n'
		if !c.value(depth) {
			return false
		}
		if !isNull {
			members = append(members, c.out[from:])
		}
	}
	slices.SortFunc(members, bytes.Compare)
	joined := bytes.Join(members, []byte{','})
	c.out = append(append(c.out[:start], joined...), c.take(1)...)
	return true
}

// text converts a string, and escapes only what JSON requires.
func (c *canonicalizer) text() {
	end, escaped := 1, false
	for ; c.rest[end] != '"'; end++ {
		if c.rest[end] == '\\' {
			end, escaped = end+1, true
		}
	}
	token := trimTimestamp(c.take(end + 1))
	var text string
	if !escaped || json.Unmarshal(token, &text) != nil {
		c.out = append(c.out, token...)
		return
	}
	const hex = "0123456789abcdef"
	c.out = append(c.out, '"')
	for _, b := range []byte(text) {
		if b < ' ' || b == '"' || b == '\\' {
			c.out = append(c.out, '\\', 'u', '0', '0', hex[b>>4], hex[b&0xf])
		} else {
			c.out = append(c.out, b)
		}
	}
	c.out = append(c.out, '"')
}

// timestamp matches an RFC 3339 timestamp as a JSON string. Its groups are the whole seconds, the fraction and the offset.
var timestamp = regexp.MustCompile(`^("\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(\.\d{1,9})?(Z|[-+]\d\d:\d\d)"$`)

// trimTimestamp removes the trailing zeros from the fraction of a timestamp, and writes UTC as Z. It returns other strings unchanged.
// JavaScript writes three fractional digits, Python none or six, and Go as few as possible.
func trimTimestamp(token []byte) []byte {
	const start = `"2006-01-02T`
	if len(token) < len(start) || token[len(start)-1] != 'T' {
		return token
	}
	parts := timestamp.FindSubmatch(token)
	if parts == nil {
		return token
	}
	return slices.Concat(parts[1], bytes.TrimRight(parts[2], ".0"), bytes.Replace(parts[3], []byte("+00:00"), []byte("Z"), 1), []byte{'"'})
}

// number writes a number as its significant digits and an exponent, which loses no precision.
func (c *canonicalizer) number(token []byte) {
	mantissa, exponent := token, int64(0)
	if e := bytes.IndexAny(token, "eE"); e >= 0 {
		var err error
		if exponent, err = strconv.ParseInt(string(token[e+1:]), 10, 32); err != nil {
			c.out = append(c.out, token...)
			return
		}
		mantissa = token[:e]
	}
	digits, fraction, _ := bytes.Cut(mantissa, []byte{'.'})
	if len(fraction) > 0 {
		digits = slices.Concat(digits, fraction)
	}
	digits = bytes.TrimLeft(digits, "-0")
	significant := bytes.TrimRight(digits, "0")
	if len(significant) == 0 {
		c.out = append(c.out, '0')
		return
	}
	if token[0] == '-' {
		c.out = append(c.out, '-')
	}
	c.out = append(append(c.out, significant...), 'e')
	c.out = strconv.AppendInt(c.out, exponent+int64(len(digits)-len(significant)-len(fraction)), 10)
}

package document_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/procedures/config/document"
)

// A document parses to the same JSON regardless of its encoding, byte order mark and line endings.
func TestParseIgnoresEncodingAndLineEndings(t *testing.T) {
	t.Parallel()
	const meaning = `{"limits":{"max":10,"since":"2026-12-20"},"on":true}`
	clean := map[string]string{
		document.JSON: `{"limits": {"max": 10, "since": "2026-12-20"}, "on": true}` + "\n",
		document.YAML: "limits:\n  max: 10\n  since: 2026-12-20\non: true\n",
		document.TOML: "on = true\n[limits]\nmax = 10\nsince = 2026-12-20\n",
	}

	utf16le := func(text string) string {
		out := []byte{0xff, 0xfe}
		for _, unit := range utf16.Encode([]rune(text)) {
			out = append(out, byte(unit), byte(unit>>8))
		}
		return string(out)
	}

	for kind, text := range clean {
		for name, saved := range map[string]string{
			"clean": text, "with a byte-order mark": "\ufeff" + text, "with CRLF": strings.ReplaceAll(text, "\n", "\r\n"),
			"as UTF-16": utf16le(text), "without a last line end": strings.TrimSuffix(text, "\n"),
		} {
			got, err := document.Parse(kind, []byte(saved))
			require.NoError(t, err, "%s %s", kind, name)
			require.JSONEq(t, meaning, string(got), "%s %s", kind, name)
		}
	}
}

func TestParse(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ kind, text, want, err string }{
		{kind: document.YAML, text: "8080: web\n1.10: old\nyes: y", want: `{"8080":"web","1.10":"old","yes":"y"}`},
		{kind: document.YAML, text: "base: &b {a: 1}\nuse:\n  <<: *b\n  c: 2", want: `{"base":{"a":1},"use":{"a":1,"c":2}}`},
		{kind: document.YAML, text: "big: 18446744073709551615", want: `{"big":18446744073709551615}`},
		{kind: document.YAML, text: "~", want: "null"},
		{kind: document.YAML, text: "{}", want: "{}"},
		{kind: document.YAML, text: "a: 1_000\nb: 1e20\nc: 0.1\nd: 0644", want: `{"a":1000,"b":1e20,"c":0.1,"d":420}`},
		{kind: document.YAML, text: "", err: "is empty"},
		{kind: document.YAML, text: "# nothing yet\n---\n", err: "is empty"},
		{kind: document.TOML, text: "", err: "is empty"},
		{kind: document.TOML, text: "\ufeff# nothing yet\r\n", err: "is empty"},
		{kind: "text/plain", text: ""},
		{kind: document.YAML, text: "a:\n  b: 99999999999999999999", err: "line 2: 99999999999999999999 has more than 64 bits"},
		{kind: document.YAML, text: "a: 18446744073709551616", err: "has more than 64 bits"},
		{kind: document.YAML, text: "a: -9223372036854775809", err: "has more than 64 bits"},
		{kind: document.YAML, text: "a: !!binary aGk=", err: "line 1: has the tag !!binary"},
		{kind: document.YAML, text: "a: [!Ref b]", err: "has the tag !Ref"},
		{kind: document.TOML, text: "a = 99999999999999999999", err: "is not TOML: line 1"},
		{kind: document.JSON, text: "12345678901234567890123", want: "12345678901234567890123"},
		{kind: "text/plain", text: "\xff"},
		{kind: document.JSON, text: "", err: "is empty"},
		{kind: document.JSON, text: "{\n\"a\": 1,\n}", err: "is not JSON: line 3"},
		{kind: document.JSON, text: "{}\n{}", err: "line 2: unexpected data after the value"},
		{kind: document.JSON, text: "{\"a\": \"\xe4\"}", err: "is not UTF-8"},
		{kind: document.JSON, text: "\xff\xfea", err: "odd number of bytes"},
		{kind: document.YAML, text: "a: [", err: "is not YAML: yaml: line 1"},
		{kind: document.YAML, text: "a: 1\na: 2", err: "already defined at line 1"},
		{kind: document.YAML, text: "a: 1\n---\nb: 1", err: "more than one YAML document"},
		{kind: document.YAML, text: "a:\n- .nan", err: "has NaN, which is not a valid JSON number, at /a/0"},
		{kind: document.TOML, text: "a = 1\nb", err: "is not TOML: line 2"},
		{kind: document.TOML, text: "a = inf", err: "has +Inf, which is not a valid JSON number, at /a"},
	} {
		got, err := document.Parse(tt.kind, []byte(tt.text))
		if tt.err != "" {
			require.ErrorContains(t, err, tt.err, tt.text)
			continue
		}
		require.NoError(t, err, tt.text)
		require.Equal(t, tt.want != "", got != nil)
		if tt.want != "" {
			require.JSONEq(t, tt.want, string(got))
		}
	}
}

func TestTypeOf(t *testing.T) {
	t.Parallel()
	for said, want := range map[string]string{
		"": document.JSON, "json": document.JSON, "Application/JSON; charset=utf-8": document.JSON, "yml": document.YAML, "text/x-yaml": document.YAML,
		" toml": document.TOML, "txt": "text/plain", "application/vnd.acme+json": "application/vnd.acme+json", "text/plain; charset=latin1": "text/plain; charset=latin1",
	} {
		got, err := document.TypeOf(said)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	_, err := document.TypeOf("jason")
	require.ErrorContains(t, err, `invalid content type "jason": expected a type such as application/json`)
}

func TestSchemas(t *testing.T) {
	t.Parallel()
	schema, err := document.ParseSchema([]byte("\ufeff" + `{
		"type": "object", "required": ["max"],
		"properties": {"max": {"type": "integer", "maximum": 10}, "tree": {"$ref": "#/$defs/tree"}, "mail": {"format": "email"}},
		"$defs": {"tree": {"type": "object", "additionalProperties": {"$ref": "#/$defs/tree"}}}
	}`))
	require.NoError(t, err)
	for text, want := range map[string]string{
		`{"max": 10, "tree": {"a": {"b": {}}}}`:    "",
		`{"max": 11}`:                              "at /max: maximum: got 11, want 10",
		`{}`:                                       "at the top: missing property 'max'",
		`{"max": 1, "tree": {"a": {"b": 1}}}`:      "at /tree/a/b: got number, want object",
		`{"max": 1, "mail": "nobody"}`:             "at /mail: 'nobody' is not valid email",
		`{"max": 12345678901234567890123}`:         "at /max: maximum",
		`{"max": 1, "tree": {"a/b": {"c~d": []}}}`: "at /tree/a/b/c~d: got array, want object",
	} {
		err := schema.Check([]byte(text))
		if want == "" {
			require.NoError(t, err, text)
		} else {
			require.ErrorContains(t, err, want, text)
		}
	}
	for text, want := range map[string]string{
		"":                                     "is empty",
		`{"type": "objekt"}`:                   "is not a valid JSON Schema",
		`[]`:                                   "is not a valid JSON Schema",
		`{"$ref": "file:///etc/passwd"}`:       "external references are not allowed",
		`{"$ref": "http://127.0.0.1/a.json"}`:  "external references are not allowed",
		`{"$ref": "#/nowhere"}`:                "is not a valid JSON Schema",
		`{"pattern": "("}`:                     "is not a valid JSON Schema",
		`{"$schema": "http://example.com/my"}`: "is not a valid JSON Schema",
	} {
		_, err := document.ParseSchema([]byte(text))
		require.ErrorContains(t, err, want, text)
	}
}

// Each of these documents is small, but would exhaust memory or the stack, or take minutes to parse.
func TestPathologicalDocumentsAreRejected(t *testing.T) {
	t.Parallel()
	anchors := func(n int, line string) string {
		lines := []string{"a0: &a0 [" + strings.Repeat("x", 100) + "]"}
		for i := 1; i < n; i++ {
			lines = append(lines, fmt.Sprintf(line, i, i-1))
		}
		return strings.Join(lines, "\n")
	}

	names := func(line string) string {
		var text strings.Builder
		for i := range 50_000 {
			fmt.Fprintf(&text, line, i)
		}
		return text.String()
	}

	lists := func(n int) string { return strings.Repeat("[", n) + strings.Repeat("]", n) }
	for name, c := range map[string]struct{ kind, text, err string }{
		"aliases": {document.YAML, anchors(30, "a%[1]d: &a%[1]d [*a%[2]d, *a%[2]d]"), "expand to more than 2 MiB"}, "long text": {document.YAML, "a: &a " + strings.Repeat("x", 1<<19) + "\nb: [" + strings.Repeat("*a,", 1000) + "]", "expand to more than 2 MiB"},
		"a name again and again": {document.YAML, strings.Repeat("a:\n", 100_000), `line 2: "a" is already defined at line 1`},
		"many names":             {document.YAML, names("k%d: 1\n"), "too many keys"}, "many names in TOML": {document.TOML, names("k%d = 1\n"), "too many keys"},
		"many tables in TOML": {document.TOML, names("[k%d]\n"), "too many keys"},
		"alias of itself":     {document.YAML, "a: &a [*a]", "contains itself"}, "chain": {document.YAML, anchors(30_000, "a%[1]d: &a%[1]d [*a%[2]d]"), "more than 200 deep"},
		"deep JSON": {document.JSON, lists(201), "more than 200 deep"}, "very deep JSON": {document.JSON, lists(100_000), "is not JSON"},
		"deep YAML": {document.YAML, lists(201), "more than 200 deep"}, "very deep YAML": {document.YAML, lists(100_000), "is not YAML"},
		"deep TOML": {document.TOML, "a = " + lists(200), "more than 200 deep"}, "very deep TOML": {document.TOML, "a = " + lists(100_000), "is not TOML"},
		"deep names": {document.TOML, "[" + strings.Repeat("a.", 300) + "a]", "more than 200 deep"}, "very deep names": {document.TOML, "[" + strings.Repeat("a.", 100_000) + "a]", "more than 200 deep"},
	} {
		_, err := document.Parse(c.kind, []byte(c.text))
		require.ErrorContains(t, err, c.err, name)
		require.Less(t, len(err.Error()), 2000, name)
	}

	for kind, text := range map[string]string{
		document.JSON: lists(200), document.YAML: lists(200), document.TOML: "a = " + lists(199), "application/x+yaml": "a: &a [1]\nb: *a\nc: *a",
		"application/x+json": `["\"[[", "` + strings.Repeat("[{", 1000) + `"]`,
	} {
		_, err := document.Parse(kind, []byte(text))
		require.NoError(t, err, text)
	}
	_, err := document.Parse(document.TOML, []byte(strings.Repeat("[[services]]\nname = 'a'\nport = 80\n", 25_000)))
	require.NoError(t, err, "an array of tables has few keys per table")
}

// Each of these schemas is small, but validating with it would take minutes, hours or forever.
func TestPathologicalSchemasAreRejected(t *testing.T) {
	t.Parallel()
	deep := strings.Repeat(`{"a":`, 60) + "1" + strings.Repeat("}", 60)
	many := func(n int, one string) string { return strings.TrimSuffix(strings.Repeat(one+",", n), ",") }
	numbers := make([]string, 9000)
	for i := range numbers {
		numbers[i] = strconv.Itoa(i)
	}

	values := strings.Join(numbers, ",")
	for name, c := range map[string]struct{ schema, text string }{
		"refers to itself twice":  {`{"allOf": [{"properties": {"a": {"$ref": "#"}}}, {"properties": {"a": {"$ref": "#"}}}]}`, deep},
		"recursion inside not":    {`{"not": {"$ref": "#/$defs/a"}, "$defs": {"a": {"type": "object", "anyOf": [{"properties": {"a": {"$ref": "#/$defs/a"}}}, {"properties": {"a": {"$ref": "#/$defs/a"}}}]}}}`, deep},
		"a large enum":            {`{"items": {"enum": [` + values + `]}}`, "[" + many(200_000, "-1") + "]"},
		"a large enum inside not": {`{"not": {"contains": {"enum": [` + values + `]}}}`, "[" + many(200_000, "-1") + "]"},
		"matches long texts":      {`{"items": {"allOf": [` + many(500, `{"pattern": "(a|b)*c[ab]{500}$"}`) + `]}}`, `["` + strings.Repeat("abc", 300_000) + `"]`},
		"matches names":           {`{"patternProperties": {"(a|b)*c[ab]{900}$": true}}`, `{"` + strings.Repeat("abc", 300_000) + `": 1}`},
		"a large anyOf":           {`{"items": {"anyOf": [` + many(3000, `{"type": "null"}`) + `]}}`, "[" + many(200_000, "1") + "]"},
		"repeated uniqueItems":    {`{"$defs": {"a": {"uniqueItems": true, "items": {"$ref": "#/$defs/a"}}}, "allOf": [` + many(3000, `{"$ref": "#/$defs/a"}`) + `]}`, "[" + many(200_000, "[]") + "]"},
		"repeated maxLength":      {`{"allOf": [` + many(3000, `{"maxLength": 10000000}`) + `]}`, `"` + strings.Repeat("a", 1_000_000) + `"`},
	} {
		schema, err := document.ParseSchema([]byte(c.schema))
		require.NoError(t, err, name)
		require.ErrorContains(t, schema.Check([]byte(c.text)), "too complex", name)
		if err = schema.Check([]byte(`{"a": {"a": 1}}`)); err != nil {
			require.NotContains(t, err.Error(), "too complex", "%s: each validation has its own budget", name)
		}
	}

	for schema, want := range map[string]string{
		`{"allOf": [` + many(4000, `{"pattern": "(a{30}){30}"}`) + `]}`: "too complex",
		`{"prefixItems": [` + many(20_000, "{}") + `]}`:                 "the limit is 10000",
		`{"minimum": 1e999999}`:                                         "the number 1e999999… is too large",
	} {
		_, err := document.ParseSchema([]byte(schema))
		require.ErrorContains(t, err, want)
	}

	schema, err := document.ParseSchema([]byte(`{"additionalProperties": {"type": "integer", "minimum": 1}}`))
	require.NoError(t, err)
	for _, number := range []string{"1e999999999", "1e-999999999", "1E99999999999999999999", strings.Repeat("9", 500_000)} {
		require.ErrorContains(t, schema.Check([]byte(`{"a": `+number+`}`)), "at /a: the number")
	}
}

// Large but realistic documents and schemas stay well within the limits.
func TestLargeDocumentsCanBeValidated(t *testing.T) {
	t.Parallel()
	schema, err := document.ParseSchema([]byte(`{"type": "array", "items": {
		"type": "object", "required": ["name", "zone"], "additionalProperties": false, "properties": {
			"name": {"type": "string", "pattern": "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"}, "zone": {"enum": ["a", "b", "c", "d", "e", "f", "g"]},
			"ports": {"type": "array", "uniqueItems": true, "items": {"type": "integer", "minimum": 1, "maximum": 65535}}, "note": {"format": "regex"}
		}
	}}`))
	require.NoError(t, err)
	items := make([]string, 15_000)
	for i := range items {
		items[i] = fmt.Sprintf(`{"name": "service-%d", "zone": "g", "ports": [80, 443], "note": "^a+$"}`, i)
	}
	countries := make([]string, 250)
	for i := range countries {
		countries[i] = fmt.Sprintf("%q", fmt.Sprint("c", i))
	}
	listed, err := document.ParseSchema([]byte(`{"items": {"enum": [` + strings.Join(countries, ",") + `]}}`))
	require.NoError(t, err)
	require.NoError(t, listed.Check([]byte("["+strings.Repeat(`"c249",`, 100_000)+`"c0"]`)))

	text := "[" + strings.Join(items, ",") + "]"
	require.Greater(t, len(text), 1<<20)
	require.NoError(t, schema.Check([]byte(text)))
	require.ErrorContains(t, schema.Check([]byte(`[{"name": "a", "zone": "h"}]`)), "at /0/zone: value must be one of 'a', 'b'")
	require.ErrorContains(t, schema.Check([]byte(`[{"name": "a", "zone": "a", "note": "("}]`)), "at /0/note: '(' is not valid regular expression")
}

func TestDiff(t *testing.T) {
	t.Parallel()
	require.Empty(t, document.Diff("a", []byte("x\ny\n"), "b", []byte("\ufeffx\r\ny\r\n")))
	require.Equal(t, "--- a\n+++ b\n@@ -1,2 +1,2 @@\n x\n-y\n+z\n", document.Diff("a", []byte("x\ny\n"), "b", []byte("x\nz\n")))
}

func FuzzParse(f *testing.F) {
	f.Add("application/yaml", []byte("a: 1"))
	f.Add("application/toml", []byte("a = 1"))
	f.Add("application/json", []byte(`{"a": 1}`))
	f.Fuzz(func(t *testing.T, kind string, text []byte) {
		named, err := document.TypeOf(kind)
		if err != nil {
			return
		}
		again, err := document.TypeOf(named)
		require.NoError(t, err)
		require.Equal(t, named, again)
		meaning, err := document.Parse(named, text)
		if err != nil || meaning == nil {
			return
		}
		same, err := document.Parse(document.JSON, meaning)
		require.NoError(t, err)
		require.Equal(t, meaning, same)
	})
}

func TestEnumComparesNumbersByValue(t *testing.T) {
	t.Parallel()
	schema, err := document.ParseSchema([]byte(`{"items": {"enum": [0, 1, 2.0, "3", 1e2, 9223372036854775808]}}`))
	require.NoError(t, err)
	require.NoError(t, schema.Check([]byte(`[-0, 1, 1.0, 2, 100, 9223372036854775808]`)))
	for _, value := range []string{"-1", "1.5", "3", `"1"`, "9223372036854775807", "9223372036854775809"} {
		require.Error(t, schema.Check([]byte("["+value+"]")), value)
	}
}

package render

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	standard "text/template"

	"github.com/stretchr/testify/require"
)

// TestRandomTemplatesMatchGoTextTemplate runs generated templates with both this package and text/template. Where text/template succeeds,
// the outputs must be equal. The generator avoids the documented differences, such as printing a list or a number with an exponent.
func TestRandomTemplatesMatchGoTextTemplate(t *testing.T) {
	t.Parallel()
	value, err := fromJSON([]byte(shop))
	require.NoError(t, err)
	functions := standard.FuncMap{"config": func(string) any { return native(value) }}
	const seeds = 3000
	compared := 0
	for seed := range uint64(seeds) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		text := `{{define "part"}}[{{.}}{{$}}]{{end}}{{$c := config "shop"}}{{$int := 1}}{{$text := "x"}}` + g.expand("<block>", 5)
		reference, err := standard.New("t").Funcs(functions).Parse(text)
		require.NoError(t, err, "seed %d: %s", seed, text)
		var want strings.Builder
		if reference.Execute(&want, nil) != nil {
			continue
		}
		compared++
		got, err := execute(t, text)
		require.NoError(t, err, "seed %d: %s", seed, text)
		require.Equal(t, want.String(), got, "seed %d: %s", seed, text)
	}
	require.Greater(t, compared, seeds*3/4)
}

// native converts a value to the Go types that text/template expects.
func native(value any) any {
	switch value := value.(type) {
	case map[string]any:
		table := make(map[string]any)
		for name, item := range value {
			table[name] = native(item)
		}
		return table
	case int64:
		return int(value)
	default:
		return bare(value)
	}
}

// grammar lists the alternatives for each symbol. The first alternative is never recursive, so that expansion can terminate.
var grammar = map[string][]string{
	"block": {"a", "<action>", "<action><action>", "<action> <block>"},
	"action": {
		"{{<scalar>}}", " {{- <scalar> -}} ", "{{/* comment */}}", "{{<scalar> | print}}", "{{<scalar> | print <scalar>}}",
		"{{$int = <int>}}", "{{$int := <int>}}", "{{$text = <text>}}", "{{$text := <text>}}", "{{$int}}{{$text}}",
		"{{if <any>}}<block>{{end}}", "{{if <any>}}<block>{{else if <any>}}<block>{{else}}<block>{{end}}",
		"{{with <scalar>}}{{.}}<block>{{else with <scalar>}}{{.}}{{else}}<block>{{end}}", "{{with $text := <text>}}<block>{{else}}<block>{{end}}",
		"{{range <list>}}{{.}}<body>{{else}}<block>{{end}}", "{{range $int, $text := <list>}}<body>{{end}}",
		"{{range $text = <list>}}<body>{{end}}{{$text = `y`}}", "{{range $int := <small>}}<body>{{else}}<block>{{end}}",
		"{{range $text, $int := $c.db.pool}}<body>{{end}}", "{{range $text, $_ := $c.db}}<body>{{end}}",
		`{{template "part" <scalar>}}`,
	},
	"body": {"<block>", "<block>{{if <any>}}<jump>{{end}}<block>", "{{range <list>}}<block>{{else}}<jump>{{end}}<block>"},
	"jump": {"{{break}}", "{{continue}}"},

	"any":    {"<scalar>", "<list>", "$c.none", "$c.db", "(and <any> <any>)", "(or <any> <any> <any>)", `(index $c "gone")`},
	"scalar": {"<int>", "<float>", "<text>", "<bool>", "(and <scalar> <scalar>)", "(or <scalar> <scalar>)", "(<scalar> | or <scalar>)"},
	"small":  {"2", "0", "1", "3"},
	"int":    {"<small>", "-7", "0x1F", "0o17", "1_000", "'a'", "$int", "$c.port", "($c.db).pool.max", "(len <text>)", "(len <list>)", "(index `abc` 1)"},
	"float":  {"1.5", "1.0", "0.0", "-2.25", "1e3", ".5", "2.50", "$c.ratio"},
	"bool": {
		"true", "false", "$c.off", "(not <any>)", "(eq <int> <int> <int>)", "(eq <bool> <bool>)", "(ne <text> <text>)", "(eq $c.none nil)",
		"(<order> <int> <int>)", "(<order> <float> <float>)", "(<order> <text> <text>)",
	},
	"order": {"eq", "ne", "lt", "le", "gt", "ge"},
	"list":  {"$c.hosts", "$c.empty", "(slice $c.hosts <small>)", "(slice <list>)", "(slice $c.hosts 1 2)", "(slice $c.hosts 0 1 2)"},
	"text": {
		`"b"`, `""`, "`a b&ü`", `"\t\n"`, "$text", "$c.name", `(index $c "db" "user")`, "(index $c.hosts 1)", `(slice "abcd" <small>)`,
		"(print)", "(print <scalar> <scalar> <scalar>)", "(println <scalar> <scalar>)", "(urlquery <scalar>)", "(urlquery <scalar> <scalar>)",
		`(printf "%<flags><intVerb>" <int>)`, `(printf "%<flags><precision><floatVerb>" <float>)`, `(printf "%<flags><precision><textVerb>" <text>)`,
		`(printf "%t %v%% %6v" <bool> <scalar> <scalar>)`,
	},
	"flags":     {"", "6", "-6", "06", "+", " "},
	"precision": {"", ".0", ".2"},
	"intVerb":   {"d", "v", "x", "X", "o", "b", "c", "q"},
	"floatVerb": {"f", "e", "g", "G"},
	"textVerb":  {"s", "v", "q", "x"},
}

type generator struct{ random *rand.Rand }

// expand replaces each <symbol> with one of its alternatives.
func (g generator) expand(text string, depth int) string {
	before, rest, found := strings.Cut(text, "<")
	if !found {
		return text
	}
	symbol, after, _ := strings.Cut(rest, ">")
	alternatives := grammar[symbol]
	chosen := alternatives[g.random.IntN(len(alternatives))]
	if depth <= 0 && strings.Contains(chosen, "<") {
		chosen = alternatives[0]
	}
	return fmt.Sprint(before, g.expand(chosen, depth-1), g.expand(after, depth))
}

package render

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	standard "text/template"
	"time"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const shop = `{"name": "shop", "port": 8080, "big": 1000000, "huge": 18446744073709551615, "ratio": 0.25, "off": false, "none": null,
	"hosts": ["a", "b", "c"], "empty": [], "db": {"user": "eve", "host": "db1", "pool": {"max": 5}}}`

func sample(t *testing.T) *data {
	t.Helper()
	value, err := fromJSON([]byte(shop))
	require.NoError(t, err)
	values := map[dependency]any{
		{kindKey, "motd"}: "hello", {kindKey, "count"}: "7\n", {kindKey, "blank"}: "", {kindConfig, "shop"}: document{text: "as typed", value: value},
		{kindKeys, "app/"}:  entries("app/", "", "a", "db/", "db/host"),
		{kindKeys, "none/"}: []any{}, {kindService, "none"}: []any{}, {kindServices, ""}: []any{"orders"}, {kindServices, "x"}: []any{},
		{kindService, "orders"}: new(instanceValues).healthy([]flotilla.Instance{
			{ID: "a", Address: "::1", Port: 80, Zone: "us", Metadata: map[string]string{"team": "x"}},
			{ID: "b", Address: "10.0.0.2", Port: 80, Zone: "eu"},
			{ID: "c", Address: "10.0.0.1", Port: 80, Zone: "eu", Health: flotilla.HealthWarning},
			{ID: "d", Address: "10.0.0.3", Port: 80, Health: flotilla.HealthCritical},
			{ID: "e", Address: "10.0.0.2", Port: 80, Zone: "eu", Since: time.Unix(1, 0)},
		}),
	}
	return &data{
		ask: func(d dependency) (any, error) { return values[d], nil }, instances: make(map[string][]any),
		lookupEnv: func(name string) (string, bool) { return "eu", name == "ZONE" },
	}
}

func entries(prefix string, names ...string) (list []any) {
	for _, name := range names {
		list = append(list, map[string]any{"Key": prefix + name, "Name": name, "Value": "1"})
	}
	return list
}

func execute(t *testing.T, text string) (string, error) {
	t.Helper()
	parsed, err := parseTemplate("t", text)
	if err != nil {
		return "", err
	}
	out, err := parsed.execute(t.Context(), sample(t))
	return string(out), err
}

func TestTemplateOutputMatchesGoTextTemplate(t *testing.T) {
	t.Parallel()
	value, err := fromJSON([]byte(shop))
	require.NoError(t, err)
	for _, text := range []string{
		`a {{- " b " -}} c {{/* nothing */}}{{1}} {{1.5}} {{true}} {{'a'}} {{0x10}} {{-3}}`,
		`{{.name}} {{.db.pool.max}} {{(.db).user}} {{$d := .db}}{{$d.host}} {{.ratio}}`,
		`{{if .off}}a{{else if .empty}}b{{else if .none}}c{{else if 0}}d{{else if ""}}e{{else if .port}}f{{end}}`,
		`{{with .none}}a{{else with .db}}{{.user}}{{end}}{{with $x := .empty}}b{{else}}{{len $x}}{{.name}}{{end}}`,
		`{{range .hosts}}{{.}}{{end}} {{range $h := .hosts}}{{$h}}{{end}} {{range $i, $h := .hosts}}{{$i}}{{$h}}{{end}}`,
		`{{range $name, $_ := .db}}{{$name}} {{end}}{{range .empty}}a{{else}}{{.name}}{{end}}{{range 3}}{{.}}{{end}}{{range $i := 2}}{{$i}}{{end}}`,
		`{{range .hosts}}{{if eq . "a"}}{{continue}}{{end}}{{.}}{{range 5}}{{if eq . 2}}{{break}}{{end}}{{.}}{{end}}{{end}}`,
		`{{$x := 1}}{{if true}}{{$x := 2}}{{$x}}{{end}}{{$x}}{{range .hosts}}{{$x = .}}{{end}}{{$x}}`,
		`{{$i := 0}}{{$h := ""}}{{range $i, $h = .hosts}}{{end}}{{$i}}{{$h}}`,
		`{{and 1 0 (index .hosts 9)}} {{or 0 "x" (index .hosts 9)}} {{and 1 2}} {{or 0 ""}} {{2 | and 1}} {{not .empty}}`,
		`{{eq .port 1 8080}} {{ne .name "shop"}} {{lt 1 2}} {{le 2 2}} {{gt "a" "b"}} {{ge .port 80}} {{eq .off false}} {{eq .none nil}}`,
		`{{len .hosts}} {{len .name}} {{index .hosts 1}} {{index . "db" "pool" "max"}} {{slice .name 1 3}} {{range slice .hosts 1}}{{.}}{{end}}`,
		`{{print 1 2 "a" "b"}} {{println "a" 1}} {{printf "%05d %-6s|%q %v 100%%" .port .name .name .off}} {{.name | printf "%s!" | urlquery}}`,
		`{{template "server" .db}} {{block "inner" .name}}{{.}}{{$}}{{end}}`,
	} {
		text = `{{define "server"}}{{.user}}@{{$.host}}{{end}}{{with config "shop"}}` + text + `{{end}}`
		var want strings.Builder
		reference := standard.Must(standard.New("t").Funcs(standard.FuncMap{"config": func(string) any { return value }}).Parse(text))
		require.NoError(t, reference.Execute(&want, nil), text)
		got, err := execute(t, text)
		require.NoError(t, err, text)
		require.Equal(t, want.String(), got, text)
	}
}

func TestFunctions(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{{range ls "app"}}{{.Key}} {{.Path}} {{.Value}}{{end}} {{tree "app/" | pluck "Key" | join ","}} {{len (ls "none")}}`:    "a app/a 1 a,db/host 0",
		`{{printf "%.2f %.1f %s" 1.0 (config "shop").port 7}}`:                                                                   "1.00 8080.0 7",
		`{{key "motd"}} {{keyOrDefault "gone" 1}} [{{keyOrDefault "blank" 1}}] {{keyExists "blank"}} {{keyExists "gone"}}`:       "hello 1 [] true false",
		`{{with config "shop"}}{{.big}} {{.huge}} {{printf "%.1f %v" .ratio .ratio}} {{lt .ratio 1}}{{end}}`:                     "1000000 18446744073709551615 0.2 0.25 true",
		`{{configText "shop"}} {{(config "shop").db | toJSON}} {{toJSON "<a\n"}}`:                                                `as typed {"host":"db1","pool":{"max":5},"user":"eve"} "<a\n"`,
		`{{range service "orders"}}{{.ID}} {{.HostPort}} {{word .HostPort}},{{end}}`:                                             "c 10.0.0.1:80 10.0.0.1_80,e 10.0.0.2:80 10.0.0.2_80,a [::1]:80 ___1__80,",
		`{{service "orders" | where "Zone" (env "ZONE") | atLeast 2 | pluck "ID" | join "+"}}`:                                   "c+e",
		`{{len (service "orders" | where "Metadata.team" "x")}} {{(index (service "orders") 0).Health}}`:                         "1 warning",
		`{{range $zone, $in := service "orders" | groupBy "Zone"}}{{$zone}}={{len $in}} {{end}}`:                                 "eu=2 us=1 ",
		`{{len (serviceOrNone "none")}} {{len (keysOrNone "none/")}} {{services "" | join ","}}`:                                 "0 0 orders",
		`{{with config "shop"}}{{index . "no" "more" | default 1}} {{.off | default true}}{{end}} {{env "NO" | default "none"}}`: "1 false none",
		`{{add (key "count") 1}} {{sub 1 2}} {{mul 2 3}} {{div 7 2}} {{gt (key "count" | parseInt) 5}}`:                          "8 -1 6 3 true",
		`{{" Ab " | trimSpace | toUpper}} {{toLower "Ab"}} {{"a.b" | replaceAll "." "-"}} {{base64Encode "a"}}`:                  "AB ab a-b YQ==",
		`{{"abc" | trimPrefix "a" | trimSuffix "c"}} {{"abc" | hasPrefix "a"}} {{"abc" | contains "x"}}`:                         "b true false",
		`{{"a\n\nb" | indent 2}} {{"a,b" | split "," | join ";"}} {{len (split "," "")}} {{(parseJSON "{\"a\":1}").a}}`:          "  a\n\n  b a;b 0 1",
	} {
		got, err := execute(t, text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
}

func TestErrorsIncludeTheirPosition(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{{key "gone"}}`:                           `there is no key "gone"`,
		`{{keys "none/"}}`:                         `no key starts with "none/"`,
		`{{config "gone"}}`:                        `there is no configuration document "gone"`,
		`{{range service "none"}}{{end}}`:          `"none" has no healthy instance`,
		`{{services "x"}}`:                         `no service with the prefix "x"`,
		`{{service "orders" | atLeast 4}}`:         "3 of the 4",
		`{{service "orders" | where "zone" "eu"}}`: "there is no field zone",
		`{{(config "shop").db.hots}}`:              "there is no field hots among [host pool user]",
		`{{(config "shop").none}}`:                 "the value is missing",
		`{{(config "shop").hosts}}`:                "a list cannot be printed",
		`{{print (env "NO")}}`:                     "the value is missing",
		`{{.name}}`:                                "a missing value has no field name",
		`{{printf "%d" "a"}}`:                      "does not match",
		`{{printf "%s %s" "a"}}`:                   "does not match",
		`{{eq (key "count") 7}}`:                   "a string cannot be compared with a number",
		`{{key}}`:                                  "expected key KEY",
		`{{kee "a"}}`:                              `function "kee" not defined`,
		`{{key “a”}}`:                              "U+201C",
		`{{range "a"}}{{end}}`:                     "range requires",
		`{{index (service "orders") 3}}`:           "has no item 3",
		`{{slice "abc" 2 1}}`:                      "is out of range",
		`{{div 1 0}}`:                              "division by zero",
		`{{mul 4611686018427387904 2}}`:            "overflows 64 bits",
		`{{parseJSON "1 2"}}`:                      "unexpected text after",
		`{{fail "no zone"}}`:                       "no zone",
		`{{template "gone"}}`:                      "is not defined",
		`{{template "t"}}`:                         "more than 100 deep",

		// These templates exceed the size and step limits.
		`{{range 9999999}}{{printf "%999d" 1}}{{end}}`:                                      "larger than 16 MiB",
		`{{$x := "aa"}}{{range 99}}{{$x = print $x $x}}{{end}}`:                             "larger than 16 MiB",
		`{{$x := printf "%999d" 1}}{{$x | replaceAll "" $x | replaceAll "" $x}}`:            "larger than 16 MiB",
		`{{$x := printf "%999d" 1}}{{range 1000000000000}}{{$y := hasPrefix $x $x}}{{end}}`: "million steps",
		`{{printf "%999999d" 1}}`:                                                           "width",
	} {
		_, err := execute(t, "first\n"+text)
		require.ErrorContains(t, err, want, text)
		require.Regexp(t, `^t:2:`, err.Error(), text)
	}
}

func TestExecutionEndsWithItsContext(t *testing.T) {
	t.Parallel()
	parsed, err := parseTemplate("t", `{{key "motd"}}{{range 1000000000000}}{{end}}`)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err = parsed.execute(ctx, &data{ask: func(dependency) (any, error) { cancel(); return "", nil }})
	require.ErrorIs(t, err, context.Canceled)
}

func TestTemplateEncodingsAndLineEndings(t *testing.T) {
	t.Parallel()
	const clean = "grüß {{key \"motd\"}}\nend\n"
	windows := strings.ReplaceAll(clean, "\n", "\r\n")
	inUTF16 := func(text string) string {
		var encoded []byte
		for _, unit := range utf16.Encode([]rune(text)) {
			encoded = append(encoded, byte(unit), byte(unit>>8))
		}
		return string(encoded)
	}

	for text, refusal := range map[string]string{
		clean: "", windows: "", "\ufeff" + windows: "", inUTF16("\ufeff" + windows): "", strings.ReplaceAll(clean, "\n", "\r"): "",
		inUTF16(clean): "UTF-16 without a byte order mark", "a\ngr\xfc\xdf": ":2: invalid UTF-8",
		strings.Repeat("a", templateBytesMax+1): "larger than 1 MiB",
	} {
		path := filepath.Join(t.TempDir(), "100%d.tmpl")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		parsed, err := loadTemplate(path)
		if refusal != "" {
			require.ErrorContains(t, err, refusal)
			continue
		}
		require.NoError(t, err)
		got, err := parsed.execute(t.Context(), sample(t))
		require.NoError(t, err)
		require.Equal(t, "grüß hello\nend\n", string(got))
	}
}

func TestPublisherCannotSetReservedVariables(t *testing.T) {
	t.Parallel()
	document := func(field string) []*flotilla.ConfigVersion {
		return []*flotilla.ConfigVersion{{Name: "app", ContentType: "application/json", Body: []byte(`{"` + field + `": "x"}`)}}
	}
	for field, name := range map[string]string{
		"node_options": "NODE_OPTIONS", "https.proxy": "HTTPS_PROXY", "Flotilla-Api-Url": "FLOTILLA_API_URL", "pythonpath": "PYTHONPATH",
		"java.tool.options": "JAVA_TOOL_OPTIONS", "ssl_cert_file": "SSL_CERT_FILE", "npm_config_node_options": "NPM_CONFIG_NODE_OPTIONS",
		"uv_index_url": "UV_INDEX_URL", "pip_config_file": "PIP_CONFIG_FILE", "dotenv_config_path": "DOTENV_CONFIG_PATH",
		"ts_node_compiler": "TS_NODE_COMPILER", "aws_config_file": "AWS_CONFIG_FILE",
	} {
		_, err := Variables(document(field), "", "OTHER")
		require.ErrorContains(t, err, "--allow-variable "+name)
		got, err := Variables(document(field), "", name)
		require.NoError(t, err)
		require.Equal(t, []string{name + "=x"}, got)
	}
	_, err := Variables(document("options"), "NODE_")
	require.ErrorContains(t, err, "NODE_OPTIONS")
	for _, field := range []string{"node_env", "trust_proxy", "env", "port", "pythonunbuffered", "database_url", "uv_threadpool_size"} {
		_, err := Variables(document(field), "")
		require.NoError(t, err)
	}
}

func TestVariables(t *testing.T) {
	t.Parallel()
	variables := func(prefix string, bodies ...string) ([]string, error) {
		var documents []*flotilla.ConfigVersion
		for _, body := range bodies {
			documents = append(documents, &flotilla.ConfigVersion{Name: "app", Version: 3, ContentType: "application/json", Body: []byte(body)})
		}
		return Variables(documents, prefix)
	}
	got, err := variables("APP_", `{"db": {"host": "a", "pool-max": 1000000}, "path": ["x", 1], "none": null, "on": true}`, `{"db": {"host": "b=\nc"}, "ratio": 0.10}`)
	require.NoError(t, err)
	require.Equal(t, []string{"APP_DB_HOST=b=\nc", "APP_DB_POOL_MAX=1000000", "APP_ON=true", `APP_PATH=["x",1]`, "APP_RATIO=0.10"}, got)
	large := `"` + strings.Repeat("a", 120<<10) + `"`
	for body, want := range map[string]string{
		`{"a": {"b": 1}, "a_b": 2}`: `version 3 of "app": the fields "a.b" and "a_b" would both be A_B`,
		`{"path": "/x"}`:            "--prefix", `{"ld": {"preload": "x"}}`: "--prefix", `{"1st": 1}`: "--prefix",
		`{"a": "\u0000"}`: "NUL byte", `[1]`: "--as-file", `{"a": [` + large + "," + large + `]}`: "128 KiB",
		strings.ReplaceAll(`{"a": L, "b": L, "c": L, "d": L, "e": L}`, "L", large): "512 KiB",
	} {
		_, err := variables("", body)
		require.ErrorContains(t, err, want)
	}
}

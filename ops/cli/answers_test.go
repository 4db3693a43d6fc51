package cli

import (
	"bytes"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// Every command prints exactly one hint if the URL has the wrong scheme.
func TestWrongURLSchemeGivesOneHint(t *testing.T) {
	t.Parallel()
	encrypted, plain := httptest.NewUnstartedServer(http.NotFoundHandler()), httptest.NewServer(http.NotFoundHandler())
	encrypted.Config.ErrorLog = log.New(io.Discard, "", 0)
	encrypted.StartTLS()
	defer encrypted.Close()
	defer plain.Close()
	for line, flag := range map[string]string{
		"kv get a": "--api-url", "namespace list": "--api-url", "key list": "--api-url", "tenant list": "--ops-url", "namespace list --tenant acme": "--ops-url",
	} {
		ask := func(url string) string {
			var stderr bytes.Buffer
			env := &Env{In: strings.NewReader(""), Out: io.Discard, Err: &stderr, LookupEnv: func(name string) (string, bool) {
				return "\ufeffkey", name == target.APIKeyVariable && flag == "--api-url" || name == api.OperatorTokenVariable && flag == "--ops-url"
			}}
			args := append(strings.Fields(line), flag, url)
			if flag == "--api-url" {
				args = append(args, "--api-key", "key")
			}
			require.NotZero(t, Main(t.Context(), env, args), line)
			return stderr.String()
		}
		require.Contains(t, ask(strings.Replace(encrypted.URL, "https:", "http:", 1)), "requires TLS: use https:// in the URL", line)
		told := ask(strings.Replace(plain.URL, "http:", "https:", 1))
		require.Equal(t, 1, strings.Count(told, "http://"), told)
	}
}

// A command's output must not contain characters that control the terminal or reorder the displayed text.
func TestOutputCannotControlATerminal(t *testing.T) {
	t.Parallel()
	const wild = "a\x1b[31m\u009b2J\u202eb\x7f"
	var out bytes.Buffer
	require.NoError(t, output.JSON(&out, map[string]string{wild: "\u00e9\u2069<\n"}))
	require.JSONEq(t, `{"a\u001b[31m\u009b2J\u202eb\u007f": "\u00e9\u2069<\n"}`, out.String())
	require.Contains(t, out.String(), `a\u001b[31m\u009b2J\u202eb\u007f`)
	require.Contains(t, out.String(), "\u00e9"+`\u2069<\n`, "printable characters are unchanged")
	out.Reset()
	require.NoError(t, output.Value(&term.Env{Out: &out, Terminal: true}, []byte(wild+"\xff\tc\n")))
	require.Equal(t, `a\x1b[31m\u009b2J\u202eb\x7f\xff`+"\tc\n\n", out.String())
	out.Reset()
	require.NoError(t, output.Value(&term.Env{Out: &out}, []byte(wild)))
	require.Equal(t, wild, out.String(), "a file gets the value as it is")

	for text, want := range map[string]string{
		"a/b": "a/b", "a b": "'a b'", "it's": `'it'\''s'`, "z\u00fcrich": "'z\u00fcrich'", "a\x1b'\\": `$'a\x1b\x27\x5c'`, "\u202e": `$'\xe2\x80\xae'`, "\xff": `$'\xff'`,
	} {
		require.Equal(t, want, term.ShellQuote(text))
	}
	for _, line := range [][]string{{"kv", "range", "a\x1b[31m"}, {"a\x1b[31m"}, {"kv", "get", "a", "--a\x1b[31m"}} {
		code, _, told := run(t, line...)
		require.Equal(t, exit.BadUsage, code)
		require.NotContains(t, told, "\x1b")
	}
}

func TestHints(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"tenant list foo": "unknown command \"foo\" for \"flotilla tenant list\"\nUsage: flotilla tenant list [flags]\n",
		"dev extra":       "Usage: flotilla dev [flags]\n", "-n default get a": "did you mean 'flotilla kv get'", "get a": "did you mean 'flotilla kv get'",
		"set a b": "did you mean 'flotilla kv put'", "kv set a b": "did you mean 'flotilla kv put'", "kv range a'b": "  flotilla kv range --prefix 'a'\\''b'\n",
		"kv get a --outptu json": "unknown flag: --outptu: did you mean --output?", "kv get a --nonsense": "put -- before it",
		"nonsense": "run 'flotilla --help' for a list of commands",
	} {
		code, _, told := run(t, strings.Fields(line)...)
		require.Equal(t, exit.BadUsage, code, line)
		require.Contains(t, told, want, line)
	}
}

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func writeIn(t *testing.T, home *process.Home, name, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(home.Dir, name), []byte(text), 0o600))
}

// textIn returns a file's content, or "" if it does not exist.
func textIn(home *process.Home, name string) string {
	text, _ := os.ReadFile(filepath.Join(home.Dir, name))
	return string(text)
}

func awaitText(t *testing.T, home *process.Home, name, want string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("%s has %q", name, textIn(home, name))
		}
	}()
	require.Eventually(t, func() bool { return textIn(home, name) == want }, time.Minute, 5*time.Millisecond, "%q in %s", want, name)
}

// The reload command appends each rendered version of the output file to a log, so the test can detect a version that was only briefly
// wrong.
func TestTemplateOutputIsUpdatedAcrossAnOutage(t *testing.T) {
	t.Parallel()
	home, api := process.NewHome(t), process.FreeAddress(t)
	node := home.Dev(t, t.TempDir(), "--listen-api", api)
	ns, ctx := node.Client(t).Namespace("default"), t.Context()
	for batch := range 25 { // more than a page
		var puts []flotilla.Op
		for i := range 100 {
			puts = append(puts, flotilla.OpPut(fmt.Sprintf("hosts/%02d%02d", batch, i), []byte("x"), nil))
		}
		_, err := ns.KV.Txn(ctx, flotilla.Txn{Then: puts})
		require.NoError(t, err)
	}
	must := func(input string, args ...string) {
		t.Helper()
		got := home.RunWithInput(t, input, args...)
		require.Zero(t, got.Code, got.Stderr)
	}
	must("", "kv", "put", "motd", "one")
	must("", "kv", "put", "motd2", "not this one")
	must("max: 1000000", "config", "publish", "limits", "-", "--type", "yaml")
	writeIn(t, home, "in", `{{key "motd"}} {{(config "limits").max}} {{len (keys "hosts/")}} {{(index (keys "hosts/") 0).Name}}`+"\r\n")
	template := home.Launch(t, "template", "in:out", "--reload", "cat out >>log", "--quiet-time", "10ms")
	log := "one 1000000 2500 0000\n"
	awaitText(t, home, "log", log)
	step := func(line, input string, args ...string) {
		t.Helper()
		must(input, args...)
		log += line
		awaitText(t, home, "log", log)
	}
	step("one 5 2500 0000\n", "max: 5", "config", "publish", "limits", "-", "--type", "yaml")

	node.Kill(t)
	template.Await(t, "interrupted, retrying")
	node.Start(t, "--listen-api", api)
	step("one 5 2499 0001\n", "", "kv", "delete", "hosts/0000")
	must("", "kv", "delete", "motd")
	template.Await(t, `there is no key "motd"`)
	step("two 5 2499 0001\n", "", "kv", "put", "motd", "two")
	require.Zero(t, template.End(t))
	must("", "template", "in:out", "--reload", "cat out >>log", "--once")
	require.Equal(t, log, textIn(home, "log"))

	// An API key that can read only some of the data gets an error, not a partial result.
	limited := strings.TrimSpace(home.Run(t, "key", "create", "--allow", "read,watch:default:hosts/01", "--allow", "read,watch:default:motd").Stdout)
	writeIn(t, home, "part", `{{key "motd"}}{{len (keysOrNone "hosts/")}}`)
	got := home.With("FLOTILLA_API_KEY="+limited).Run(t, "template", "part:out", "--once")
	require.Equal(t, 4, got.Code, got.Stderr)
	require.Contains(t, got.Stderr, `the keys with the prefix "hosts/"`)
	require.Equal(t, "two 5 2499 0001\n", textIn(home, "out"))
}

func TestTemplateErrorMessagesIncludeTheCause(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home := node.Home
	_, err := node.Client(t).Namespace("default").Registry.Register(t.Context(), flotilla.Instance{Service: "orders", Address: "::1", Port: 80}, &flotilla.RegisterOptions{TTL: time.Hour})
	require.NoError(t, err)
	for name, text := range map[string]string{
		"out": "good", "new": `{{range services ""}}{{range service .}}{{.HostPort}} {{.Health}}{{end}}{{end}}`, "empty": "{{/* */}}\n", "broken": "\n{{if}}",
		"absent": `{{range service "gone"}}{{end}}a`, "typo.yaml": "- template: new\n  dest: out\n",
		"list.yaml": "\ufeff- template: new\r\n  file: listed\r\n  mode: 0640\r\n- template: empty\r\n  file: out\r\n",
	} {
		writeIn(t, home, name, text)
	}
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{"empty:out"}, 1, "out was not written: empty produced no output"},
		{[]string{"broken:out"}, 2, "broken:2: missing value for if"},
		{[]string{"absent:out"}, 3, `"gone" has no healthy instance`},
		{[]string{"new:out", "--check", "cat {}; false"}, 1, "the check failed (exit status 1): [::1]:80 passing"},
		{[]string{"new:out", "--check", "sleep 600 <{}", "--command-timeout", "50ms"}, 1, "the check was killed after 50ms"},
		{[]string{"new:out", "--reload", "false"}, 1, "out was rolled back: the reload failed"},
		{[]string{"new:out", "--reload", "sleep 600", "--command-timeout", "50ms"}, 1, "out was rolled back: the reload was killed"},
		{[]string{"new:out", "--check", "nginx -t"}, 2, "would check the old one"},
		{[]string{"new:out", "--signal", "HUP"}, 2, "pid file"},
		{[]string{"new:out", "--mode", "999"}, 2, "invalid mode"},
		{[]string{"new", "out"}, 2, "TEMPLATE:FILE"},
		{[]string{"new:out", "-n", "nowhere"}, 3, "the namespace does not exist"},
		{[]string{"--templates", "typo.yaml"}, 2, "line 2: dest is unknown"},
		{[]string{"--templates", "list.yaml"}, 1, "wrote listed"},
		{[]string{"new:out", "--dry-run", "--reload", "rm out"}, 0, "[::1]:80 passing"},
	} {
		got := home.Run(t, append([]string{"template", "--once"}, c.args...)...)
		require.Equal(t, c.code, got.Code, "%q: %s", c.args, got.Stderr)
		require.Contains(t, got.Stdout+got.Stderr, c.says)
		require.Equal(t, "good", textIn(home, "out"), c.args)
	}
	info, err := os.Stat(filepath.Join(home.Dir, "listed"))
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o640), info.Mode())
}

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

func publishYAML(t *testing.T, home *process.Home, name, body string) {
	t.Helper()
	got := home.RunWithInput(t, body, "config", "publish", name, "-", "--type", "yaml")
	require.Zero(t, got.Code, got.Stderr)
}

// The child process appends a line to the file "log" whenever it starts, so an unnecessary restart would show up there.
func TestConfigRunCommandRestartsItsChildWhenTheConfigChanges(t *testing.T) {
	t.Parallel()
	home := process.NewHome(t)
	api := process.FreeAddress(t)
	node := home.Dev(t, t.TempDir(), "--listen-api", api)
	publishYAML(t, home, "shared", "db: {host: a, port: 1}")
	publishYAML(t, home, "app", "db: {port: 2}")
	run := home.Launch(t, "config", "run", "shared", "app", "--quiet-time", "10ms", "--grace", "50ms", "--check", `test "$DB_PORT" != 0`, "--",
		"sh", "-c", `trap '' TERM; sleep 1000 & trap 'exit 7' TERM; echo $! >pid; echo $DB_HOST:$DB_PORT >>log; wait`)
	awaitText(t, home, "log", "a:2\n")
	child := pidIn(t, filepath.Join(home.Dir, "pid"))

	publishYAML(t, home, "shared", "db: {host: a, port: 3} # overridden")
	publishYAML(t, home, "app", "db: {port: 0}")
	run.Await(t, "the check failed")
	publishYAML(t, home, "app", "path: /nowhere")
	run.Await(t, `the field "path" maps to the reserved variable "PATH"`)
	require.Zero(t, home.Run(t, "config", "delete", "app").Code)
	run.Await(t, `configuration document "app" not found`)
	node.Kill(t)
	run.Await(t, "interrupted, retrying")
	node.Start(t, "--listen-api", api)
	require.True(t, runs(child))

	publishYAML(t, home, "app", "db: {port: 4}")
	awaitText(t, home, "log", "a:2\na:4\n")
	require.Eventually(t, func() bool { return !runs(child) }, time.Minute, 10*time.Millisecond)
	child = pidIn(t, filepath.Join(home.Dir, "pid"))
	require.Equal(t, 7, run.End(t))
	require.Eventually(t, func() bool { return !runs(child) }, time.Minute, 10*time.Millisecond)
}

func TestConfigRunCommandSignalsItsChildWhenTheConfigChanges(t *testing.T) {
	t.Parallel()
	temporary := t.TempDir()
	home := process.Shared(t).Home
	home = home.With("TMPDIR=" + temporary)
	isEmpty := func() bool {
		left, err := os.ReadDir(temporary)
		return err == nil && len(left) == 0
	}
	publishYAML(t, home, "app", "good: 1\n")
	publishYAML(t, home, "app", "bad: 2\n")
	run := home.Launch(t, "config", "run", "app", "--as-file", "--signal", "USR2", "--check", "grep -q good {}", "--quiet-time", "10ms", "--", "sh", "-c",
		`trap 'cat "$CONFIG_FILE" >>log' USR2; trap 'echo usr1 >>log' USR1; echo $$ >pid; cat "$0" >>log; while :; do sleep 0.02; done`, "{}")
	run.Await(t, `starting with version 1 of "app"`)
	awaitText(t, home, "log", "good: 1\n")
	program := pidIn(t, filepath.Join(home.Dir, "pid"))
	publishYAML(t, home, "app", "good: 3\n")
	awaitText(t, home, "log", "good: 1\ngood: 3\n")
	require.NoError(t, syscall.Kill(parentOf(t, parentOf(t, program)), syscall.SIGUSR1)) // the direct parent is the supervisor process
	awaitText(t, home, "log", "good: 1\ngood: 3\nusr1\n")
	run.Kill()
	require.Eventually(t, func() bool { return !runs(program) && isEmpty() }, time.Minute, 10*time.Millisecond)

	// When the child exits by itself, `config run` also kills leftover processes and removes its temporary file.
	got := home.Run(t, "config", "run", "app", "--as-file", "--once", "--", "sh", "-c", "sleep 1000 >/dev/null 2>&1 & echo $! >pid; cat {}; exit 9")
	require.Equal(t, process.Result{Stdout: "good: 3\n", Code: 9}, got)
	child := pidIn(t, filepath.Join(home.Dir, "pid"))
	require.Eventually(t, func() bool { return !runs(child) && isEmpty() }, time.Minute, 10*time.Millisecond)

	for line, code := range map[string]int{
		"gone -- true": 3, "app --check false -- true": 1, "app --signal HUP -- true": 2, "app true": 2, "app -- ./nothing": 2, "app --prefix 1 -- true": 2,
	} {
		require.Equal(t, code, home.Run(t, strings.Fields("config run "+line)...).Code, line)
	}
}

// The --check script rejects the newest version until the file "passes" exists. The script also leaves an orphaned process, which `config
// run` must reap.
func TestConfigRunCommandRetriesAFailedCheckOfANewVersion(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	home = home.With("TMPDIR=" + t.TempDir())
	publishYAML(t, home, "app", "old: 1\n")
	publishYAML(t, home, "app", "new: 2\n")
	check := `echo {} >checked; (true & echo $! >orphan); grep -q old {} || test -e passes`
	run := home.Launch(t, "config", "run", "app", "--as-file", "--signal", "USR2", "--check", check, "--quiet-time", "10ms", "--", "sh", "-c",
		`trap 'cat "$0" >log' USR2; cat "$0" >log; while :; do sleep 0.02; done`, "{}")
	awaitText(t, home, "log", "old: 1\n")
	writeIn(t, home, "passes", "")
	awaitText(t, home, "log", "new: 2\n")
	require.Regexp(t, `\.yaml'?\n$`, textIn(home, "checked"))

	orphan := pidIn(t, filepath.Join(home.Dir, "orphan"))
	require.Eventually(t, func() bool { return !runs(orphan) }, time.Minute, 10*time.Millisecond)
	publishYAML(t, home, "app", "new: 3\n")
	awaitText(t, home, "log", "new: 3\n")
	require.NoDirExists(t, fmt.Sprintf("/proc/%d", orphan), "it is still a zombie")
	run.End(t)
}

// SIGQUIT is the signal that stops nginx. It must not be lost if it arrives during a restart, while the previous process is
// still exiting.
func TestConfigRunCommandExitsOnSIGQUITDuringARestart(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	publishYAML(t, home, "app", "count: 1")
	run := home.Launch(t, "config", "run", "app", "--quiet-time", "10ms", "--grace", "2m", "--", "sh", "-c",
		`trap 'echo ending >log; until test -e may-end; do sleep 0.02; done; exit' TERM; echo $$ >pid; while :; do sleep 0.02; done`)
	holder := parentOf(t, parentOf(t, pidIn(t, filepath.Join(home.Dir, "pid"))))
	publishYAML(t, home, "app", "count: 2")
	awaitText(t, home, "log", "ending\n")
	require.NoError(t, syscall.Kill(holder, syscall.SIGQUIT))
	writeIn(t, home, "may-end", "")
	require.Eventually(t, run.HasEnded, time.Minute, 10*time.Millisecond)
}

func TestConfigValuesKeepTheirOriginalText(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	const yaml = "zip: &zip 1_234\nbase: &base {version: 1.10}\napp: {<<: *base, phone: +4930123456, zip: *zip}\n" +
		"debug: False\nratio: 1.0\nlist: [+1234567, 1.10, 0x1F, True, 0o644, +2]\n"
	published := home.RunWithInput(t, yaml, "config", "publish", "a", "-", "--type", "yaml")
	require.Equal(t, "1\n", published.Stdout)
	require.Contains(t, published.Stderr, "warning: line 1: 1_234 is a number in YAML 1.1 and a string in YAML 1.2")
	const toml = "at = 1979-05-27 07:32:00Z\n[[t]]\nv = [1.10, {n = 1_000}]\n[db]\nphone = +49 # comment\n"
	require.Zero(t, home.RunWithInput(t, toml, "config", "publish", "b", "-", "--type", "toml").Code)

	got := home.Run(t, "config", "run", "a", "b", "--once", "--", "printenv", "ZIP", "APP_VERSION", "APP_PHONE", "APP_ZIP", "DEBUG", "LIST", "AT", "T", "DB_PHONE")
	require.Equal(t, []string{
		"1_234", "1.10", "+4930123456", "1_234", "False", `["+1234567",1.10,31,true,420,2]`, "1979-05-27 07:32:00Z", `[{"v":[1.10,{"n":1000}]}]`, "+49", "",
	}, strings.Split(got.Stdout, "\n"), got.Stderr)

	writeIn(t, home, "a.tmpl", `{{with config "a"}}{{.zip}} {{printf "%s %q %.2f %d" .zip .app.version .ratio .ratio}} {{join "," .list}} {{toJSON .app}}
{{if .debug}}debug{{end}}{{eq .debug false}} {{gt .app.version 1}} {{add .ratio (index .list 2)}}{{end}}`)
	got = home.Run(t, "template", "--dry-run", "a.tmpl")
	require.Equal(t, `1_234 1_234 "1.10" 1.00 1 +1234567,1.10,0x1F,True,0o644,+2 {"phone":"+4930123456","version":1.10,"zip":1234}
true true 32`, got.Stdout, got.Stderr)
}

func TestConfigRunCommandRestartsOneInstanceAtATime(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	publishYAML(t, home, "app", "v: 1")
	launch := func(name string, flags ...string) *process.Command {
		args := append([]string{"config", "run", "app", "--quiet-time", "10ms"}, flags...)
		run := home.Launch(t, append(args, "--", "sh", "-c", "echo $V >>"+name+"; exec sleep 1000")...)
		awaitText(t, home, name, "1\n")
		return run
	}
	locked := []string{"--restart-lock", "restart", "--restart-hold", "0s", "--ready", "test $V = 3", "--splay", "10ms"}
	runs := map[string]*process.Command{"a": launch("a", locked...), "b": launch("b", locked...)}
	splayed := launch("splayed", "--splay", "1000000h")

	// With version 2 of the config, no instance becomes ready, so the instance that restarts first keeps the restart lock.
	publishYAML(t, home, "app", "v: 2")
	require.Eventually(t, func() bool { return len(textIn(home, "a")+textIn(home, "b")) > len("1\n1\n") }, time.Minute, 10*time.Millisecond)
	first, second := "a", "b"
	if textIn(home, "a") == "1\n" {
		first, second = second, first
	}
	runs[first].Await(t, "keeping the restart lock until the command is ready")
	runs[second].Await(t, "waiting for the restart lock")

	publishYAML(t, home, "app", "v: 3")
	awaitText(t, home, first, "1\n2\n3\n")
	require.Eventually(t, func() bool { return strings.HasSuffix(textIn(home, second), "3\n") }, time.Minute, 10*time.Millisecond)
	require.Equal(t, "1\n", textIn(home, "splayed"))
	for _, run := range []*process.Command{runs[first], runs[second], splayed} {
		run.End(t)
	}
	require.Equal(t, 2, home.Run(t, "config", "run", "app", "--ready", "true", "--", "true").Code)
}

func TestConfigRunCommandSurvivesAVersionThatCrashes(t *testing.T) {
	t.Parallel()
	for mode, flags := range map[string][]string{
		"variables": {"--ready", "test $V = 3"},
		"file":      {"--as-file", "--ready", "grep -q 3 $CONFIG_FILE"},
	} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			home := process.Shared(t).Home
			publishYAML(t, home, "app", "v: 1")
			runs := map[string]*process.Command{}
			for _, name := range []string{"a", "b"} {
				args := append([]string{"config", "run", "app", "--quiet-time", "10ms", "--restart-lock", "restart", "--restart-hold", "0s"}, flags...)
				script := `V=${V:-$(tr -dc 0-9 <$CONFIG_FILE)}; echo $V >>` + name + `; test $V != 2 && exec sleep 1000`
				runs[name] = home.Launch(t, append(args, "--", "sh", "-c", script)...)
				awaitText(t, home, name, "1\n")
			}

			publishYAML(t, home, "app", "v: 2")
			require.Eventually(t, func() bool { return len(textIn(home, "a")+textIn(home, "b")) > len("1\n1\n") }, time.Minute, 10*time.Millisecond)
			first, second := "a", "b"
			if textIn(home, "a") == "1\n" {
				first, second = second, first
			}
			awaitText(t, home, first, "1\n2\n1\n")
			runs[first].Await(t, `returning to version 1 of "app"`)
			runs[second].Await(t, "waiting for the restart lock")

			publishYAML(t, home, "app", "v: 3")
			awaitText(t, home, first, "1\n2\n1\n3\n")
			require.Eventually(t, func() bool { return strings.HasSuffix(textIn(home, second), "3\n") }, time.Minute, 10*time.Millisecond)
			runs[first].End(t)
			runs[second].End(t)
		})
	}
}

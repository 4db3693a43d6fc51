package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// wildName contains a newline, a colour code, a carriage return, a clear-screen code and a right-to-left override.
const wildName = "a\nFORGED \x1b[31m\r\u009b2J\u202eb"

// TestNamesAreEscapedInOutput checks that names cannot inject lines or terminal codes into any command's output, whether or not the
// resource exists.
func TestNamesAreEscapedInOutput(t *testing.T) {
	t.Parallel()
	home := process.NewHome(t)
	node := home.Dev(t, filepath.Join(home.Dir, "flotilla-data"))
	require.NoError(t, os.WriteFile(filepath.Join(home.Dir, "one"), []byte("one: 1\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(home.Dir, "two"), []byte("two: "+wildName), 0o600))
	run := func(args ...string) process.Result {
		t.Helper()
		got := home.Run(t, args...)
		told := got.Stdout + got.Stderr
		if got.Code == 0 && (args[0] == "kv" || args[0] == "config") && args[1] == "get" { // stored values are printed unescaped
			told = got.Stderr
		}
		for line := range strings.Lines(told) {
			require.NotRegexp(t, "^FORGED|[\x1b\r\u009b\u202e]", line, "%q", args)
		}
		return got
	}
	for _, line := range []string{
		"kv put W W", "lock W -- flotilla lock list", "election campaign W -- flotilla election observe W --count 1", "election campaign W -- flotilla election list",
		"queue set W", "queue send W W --group W", "schedule put W W W --every 1h", "workgroup set W --partitions 1",
		"config publish W one --type yaml", "config publish W two --type text/plain --comment W", "service register orders --address localhost --port 1 --metadata a=W -- flotilla service resolve orders",
		"issuer set ci --url https://ci.example --claim sub=W --allow read:default:W", "issuer get ci",
		"service set orders", "tenant create acme --description W", "operator create eve --description W", "key create --description W --allow read:default:W",
	} {
		args := strings.Fields(line)
		for i := range args {
			args[i] = regexp.MustCompile(`\bW\b`).ReplaceAllLiteralString(args[i], wildName)
			if args[i] == "flotilla" {
				args[i] = process.Program(t)
			}
		}
		made := run(args...)
		require.Zero(t, made.Code, "%s: %s", line, made.Stderr)
	}
	_, err := node.Client(t).Namespace(node.Info.Namespace).Locks.Acquire(t.Context(), wildName, nil)
	require.NoError(t, err)
	require.Zero(t, run("lock", "force-release", wildName).Code)
	require.Contains(t, run("audit", "list").Stdout, `a\nFORGED`)
	require.Contains(t, run("config", "diff", wildName).Stdout, `+++ a\nFORGED`)
	require.NoError(t, os.MkdirAll(filepath.Join(home.Dir, "backups"), 0o700))
	require.Zero(t, run("backup", "create", "acme", "backups").Code)
	found, err := os.ReadDir(filepath.Join(home.Dir, "backups"))
	require.NoError(t, err)
	for _, folder := range found {
		require.NoError(t, os.Rename(filepath.Join(home.Dir, "backups", folder.Name()), filepath.Join(home.Dir, "backups", wildName+folder.Name())))
	}
	run("backup", "list", "backups")
	run("backup", "verify", "backups")

	help, err := os.ReadFile(filepath.Join("..", "..", "ops", "cli", "testdata", "help.txt"))
	require.NoError(t, err)
	goOn := regexp.MustCompile(`^(demo|dev|template|serve|recover|verify|bench|node scale|(kv|config|service) watch|config edit|election observe|lease keep-alive|service (dns|register)|etcd (mirror|compare)|placement simulate)\b| -- `)
	var lines []string
	for _, usage := range regexp.MustCompile(`(?m)^  flotilla (.*) \[flags\](.*)$`).FindAllStringSubmatch(string(help), -1) {
		if line := usage[1] + usage[2]; !goOn.MatchString(line) && !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	const commandsLeast = 90
	require.Greater(t, len(lines), commandsLeast)
	ends := regexp.MustCompile(` (delete|purge|remove|revoke|suspend) `)
	slices.SortStableFunc(lines, func(a, b string) int { return len(ends.FindString(a)) - len(ends.FindString(b)) })
	for _, line := range lines {
		line, _, _ = strings.Cut(line, " | ")
		args := strings.Fields(line)
		for i, arg := range args {
			if name := strings.Trim(arg, "[]."); name == strings.ToUpper(name) {
				args[i] = strings.ReplaceAll(regexp.MustCompile(`[A-Z-]+`).ReplaceAllString(name, "W"), "W", wildName)
			}
		}
		run(args...)
	}
}

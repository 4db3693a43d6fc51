package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/data/setaside"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/shards/store"
)

func runLine(t *testing.T, line string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	env := &Env{In: strings.NewReader(""), Out: &out, Err: &errs, LookupEnv: func(string) (string, bool) { return "", false }}
	return Main(t.Context(), env, strings.Fields(line)), out.String(), errs.String()
}

func mustRunLine(t *testing.T, line string) string {
	t.Helper()
	code, stdout, stderr := runLine(t, line)
	require.Zero(t, code, "%s: %s", line, stderr)
	return stdout
}

// startDevNode runs a dev node with one data shard in this process, and makes it the default target of CLI commands.
func startDevNode(t *testing.T, dataDir string) (opsURL string, stop func()) {
	t.Helper()
	system := &node.System{} // leaves the signals and the runtime settings of the test process alone
	var printed transcript
	env := &Env{Out: &printed, Err: &printed, Embedded: system, LookupEnv: func(string) (string, bool) { return "", false }}
	const line = "dev --data-shards 1 --listen-api 127.0.0.1:0 --listen-ops 127.0.0.1:0 --listen-etcd 127.0.0.1:0 --data-dir "
	ctx, cancel := context.WithCancel(t.Context())
	code := make(chan int, 1)
	go func() { code <- Main(ctx, env, strings.Fields(line+dataDir)) }()
	stop = sync.OnceFunc(func() {
		cancel()
		require.Zero(t, <-code, "%s", &printed)
	})
	t.Cleanup(stop)
	printed.await(t, "flotilla is ready", 1)
	info, err := target.ReadTenantFile(filepath.Join(dataDir, target.DevFile))
	require.NoError(t, err)
	return info.OpsURL, stop
}

// setShardAside saves a copy of a shard's replica on a stopped node, as a node does before it replaces a replica.
func setShardAside(t *testing.T, dataDir string, shard uint64) setaside.Replica {
	t.Helper()
	st, err := store.Open(store.Config{Dir: filepath.Join(dataDir, "state")})
	require.NoError(t, err)
	snapshot := st.Shard(shard).Snapshot()
	r := setaside.Replica{Shard: shard, Replica: 1}
	r.Path, err = setaside.Save(dataDir, r, func(w io.Writer) error { return snapshot.WriteTo(w, nil) })
	require.NoError(t, errors.Join(err, snapshot.Close(), st.Close()))
	return r
}

func fileVersions(t *testing.T, dir string) map[string]string {
	t.Helper()
	versions := make(map[string]string)
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			versions[path] = fmt.Sprint(info.Size(), info.ModTime())
		}
		return err
	}))
	return versions
}

func scrape(t *testing.T, opsURL string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, opsURL+"/metrics", http.NoBody)
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return string(text)
}

// TestLostWritesAreRestoredFromASavedReplica exports the copy of a replica that a node saves before it replaces that replica. It then
// runs the commands that the export prints. The test is here and not in tests/e2e, which cannot import the internal package that saves
// replicas.
func TestLostWritesAreRestoredFromASavedReplica(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(home, "config"))
	t.Chdir(home)
	const export = "recover --data-dir data --export "

	_, stop := startDevNode(t, "data")
	require.Contains(t, mustRunLine(t, export+"nothing"), "nothing to export")
	require.JSONEq(t, `{"replicas": []}`, mustRunLine(t, export+"nothing -o json"))
	require.NoDirExists(t, "nothing")
	mustRunLine(t, "namespace create other")
	mustRunLine(t, "kv put -n other theirs 1")
	mustRunLine(t, "queue send mails hello")
	mustRunLine(t, "kv put kept old")
	for i := range 3 { // more data than the export reads at once
		mustRunLine(t, fmt.Sprintf("kv put lost/%d %s", i, strings.Repeat("x", 600_000)))
	}
	want := mustRunLine(t, "kv export")
	stop()

	// While the namespace names are unknown, the export identifies namespaces by their IDs.
	data := setShardAside(t, "data", 2)
	before := fileVersions(t, "data")
	require.Regexp(t, `flotilla backup restore \S*unnamed/flotilla-unknown\.\d+\.\w+ TENANT/recovered`, mustRunLine(t, export+"unnamed"))
	require.Equal(t, before, fileVersions(t, "data"))
	_, _, stderr := runLine(t, "recover --data-dir data --dry-run")
	require.Contains(t, stderr, data.Path)

	// If a replica of the system shard was also saved, the export reads the namespace names from the catalog in that replica.
	system := setShardAside(t, "data", 1)
	var named struct {
		Replicas []struct {
			Namespaces []struct{ Tenant, Namespace string }
		}
	}
	require.NoError(t, json.Unmarshal([]byte(mustRunLine(t, export+"named -o json")), &named))
	require.Contains(t, fmt.Sprint(named.Replicas[0]), "{flotilla-system catalog}")
	require.Equal(t, "{[{dev default} {dev other}]}", fmt.Sprint(named.Replicas[1]))
	mustRunLine(t, "recover --data-dir data --yes --delete-set-aside "+system.Path)

	// A running node stores the namespace names next to the saved replica, so the export no longer needs the system shard.
	opsURL, _ := startDevNode(t, "data")
	require.Contains(t, scrape(t, opsURL), "\nflotilla_set_aside_replicas 1\n")
	mustRunLine(t, "kv delete lost/1")
	mustRunLine(t, "kv put kept new")
	require.Eventually(t, data.HasNames, time.Minute, 10*time.Millisecond)
	printed := mustRunLine(t, export+"exported")
	require.Equal(t, printed, mustRunLine(t, export+"exported"))
	require.Contains(t, mustRunLine(t, "backup verify exported"), "dev.other.")
	commands := regexp.MustCompile(`(?m)^  flotilla (.*)$`).FindAllStringSubmatch(printed, -1)
	require.Len(t, commands, 2)
	restore, remove := commands[0][1], commands[1][1]

	mustRunLine(t, restore)
	require.Equal(t, want, mustRunLine(t, "kv export -n default-recovered"))
	require.Contains(t, mustRunLine(t, "queue receive mails -n default-recovered"), "hello")
	require.Equal(t, "new", mustRunLine(t, "kv get kept"))
	require.NoError(t, os.WriteFile("lost.jsonl", []byte(mustRunLine(t, "kv export -n default-recovered --prefix lost/")), 0o600))
	mustRunLine(t, "kv import lost.jsonl")
	require.Len(t, mustRunLine(t, "kv get lost/1"), 600_000)
	mustRunLine(t, "backup restore named dev/records --from flotilla-system/catalog")
	require.Contains(t, mustRunLine(t, "kv range -n records --keys-only --prefix namespaces/"), "namespaces/dev/other")

	code, _, stderr := runLine(t, remove)
	require.NotZero(t, code)
	require.Contains(t, stderr, "nothing was deleted")
	require.FileExists(t, data.Path)
	mustRunLine(t, remove+" --yes")
	require.Contains(t, scrape(t, opsURL), "\nflotilla_set_aside_replicas 0\n")
	require.NoFileExists(t, data.NamesPath())
}

func TestRecoverExportCommandRejectsBadInput(t *testing.T) {
	t.Parallel()
	empty, dir := t.TempDir(), t.TempDir()
	path, err := setaside.Save(dir, setaside.Replica{Shard: 2, Replica: 1}, func(io.Writer) error { return nil })
	require.NoError(t, err)
	for line, want := range map[string]string{
		dir + " --export=":                             "is empty",
		dir + " --dry-run --export " + empty:           "none of the others",
		empty + " --export " + empty:                   "is not the data directory of a node",
		dir + " --export " + t.TempDir():               path + " is damaged",
		dir + " --yes --delete-set-aside=":             "has no set-aside replica named",
		dir + " --yes --delete-set-aside ../elsewhere": "has no set-aside replica named",
	} {
		code, stdout, stderr := runLine(t, "recover --data-dir "+line)
		require.NotZero(t, code, line)
		require.Contains(t, stderr, want)
		require.Empty(t, stdout, line)
	}
	require.FileExists(t, path)
}

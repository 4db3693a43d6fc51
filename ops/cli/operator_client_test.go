package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/data/datadir"
)

// Every operator command connects to the dev node of the working directory, even if it is given a token. It must not use the default port,
// because an unrelated node may be listening there.
func TestOperatorCommandsUseTheDevNodeOfTheWorkingDirectory(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(home, "config"))
	t.Chdir(home)
	asked := make(chan string, 1000)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/GetStatus") { // `status` does not wait for this call, so it can arrive late
			asked <- r.Header.Get("Authorization")
		}
		w.WriteHeader(http.StatusForbidden)
	}))
	defer node.Close()
	runs, err := datadir.Open(target.DataDirDefault, datadir.Options{}) // holds the lock, like a running node
	require.NoError(t, err)
	defer func() { require.NoError(t, runs.Close()) }()
	own := filepath.Join(home, "operator.token")
	require.NoError(t, os.WriteFile(own, []byte("own"), 0o600))
	info, err := json.Marshal(target.TenantFile{OpsURL: node.URL, OperatorFile: own})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(target.DataDirDefault, target.DevFile), info, 0o600))

	lines := map[string]string{
		"allowlist": "list --tenant acme", "cert": "list", "master-key": "list", "status": "--details", "top": "--once",
		"audit": "list", "backup": "create acme backups", "debug": "bundle", "key": "list --tenant acme", "namespace": "list --tenant acme", "node": "list",
		"operator": "list", "placement": "status", "push": "resume-restored", "shard": "list", "tenant": "list", "upgrade": "status",
	}
	for _, noun := range New(&Env{}).Commands() {
		asksPort := slices.ContainsFunc(allCommands(noun), func(cmd *cobra.Command) bool { return cmd.Flags().Lookup("ops-url") != nil })
		if noun.Name() != "context" && noun.Name() != "etcd" { // context only stores URLs, and etcd needs a snapshot
			require.Equal(t, asksPort, lines[noun.Name()] != "", "%s must be in lines if and only if it has --ops-url", noun.Name())
		}
	}
	for noun, rest := range lines {
		for _, credential := range []string{"", "given"} {
			env := &Env{In: strings.NewReader(""), Out: t.Output(), Err: t.Output(), LookupEnv: func(name string) (string, bool) {
				return credential, name == api.OperatorTokenVariable && credential != ""
			}}
			require.NotZero(t, Main(t.Context(), env, append([]string{noun}, strings.Fields(rest)...)))
			require.NotEmpty(t, asked, "%s %s asks the node, credential %q", noun, rest, credential)
			want := "Bearer own"
			if credential != "" {
				want = "Bearer " + credential
			}
			if got := <-asked; noun != "node" && noun != "shard" && noun != "debug" && noun != "status" { // the first request of these commands needs no credential
				require.Equal(t, want, got, noun)
			}
			for len(asked) > 0 {
				<-asked
			}
		}
	}
}

// If a CLI context has no URL for the operator API, commands must not fall back to a port that may belong to another node.
func TestCredentialsAreNotSentToAnotherNode(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(home, "config"))
	t.Chdir(home)
	require.NoError(t, target.UpdateContexts(func(known *target.Contexts) error {
		known.Current, known.Named["live"] = "live", &target.Context{APIURLs: []string{"https://kv.example.com"}}
		return nil
	}))
	for _, line := range []string{"tenant list", "node list"} {
		var told strings.Builder
		env := &Env{In: strings.NewReader(""), Out: t.Output(), Err: &told, LookupEnv: func(name string) (string, bool) {
			return "given", name == api.OperatorTokenVariable
		}}
		require.Equal(t, exit.BadUsage, Main(t.Context(), env, strings.Fields(line)))
		require.Contains(t, told.String(), "the context live has no ops URL")
	}
}

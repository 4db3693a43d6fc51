package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

// TestQuickStart follows the quick start in the README.
func TestQuickStart(t *testing.T) {
	t.Parallel()
	node := process.Dev(t)
	require.Equal(t, "dev", node.Info.Tenant)
	require.Equal(t, "default", node.Info.Namespace)
	require.Contains(t, node.Output(), "flotilla is ready\n\n  API        "+node.Info.APIURL+"\n")
	require.NotContains(t, node.Output(), node.Info.APIKey, "others may read logs")
	_, line, _ := strings.Cut(node.Output(), "export FLOTILLA_API_KEY=")
	line, _, _ = strings.Cut(line, "\n")
	key, err := exec.Command("sh", "-c", "printf %s "+line).Output()
	require.NoError(t, err)
	require.Equal(t, node.Info.APIKey, string(key), "the printed export line evaluates to the API key")
	require.Contains(t, node.Output(), "\n  flotilla kv get greeting\n", "the hint uses the binary's name, not go run")
	c := curlOf(node)
	c.put(t, "/v1/kv/greeting", "hello").ok(t)
	require.Equal(t, "hello", c.get(t, "/v1/kv/greeting").ok(t).body)
	require.Equal(t, "hello", node.Home.Run(t, "kv", "get", "greeting").Stdout, "the command finds the node by itself")

	for _, file := range []string{"dev.json", "auth.header"} {
		info, err := os.Stat(filepath.Join(node.DataDir, file))
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o600), info.Mode().Perm(), "%s has a secret", file)
	}
	header, err := os.ReadFile(filepath.Join(node.DataDir, "auth.header"))
	require.NoError(t, err)
	require.Equal(t, "Authorization: Bearer "+node.Info.APIKey+"\n", string(header))

	// Editors and shells often add a newline after the API key.
	elsewhere := process.NewHome(t).With("FLOTILLA_API_URL="+node.Info.APIURL, "FLOTILLA_API_KEY="+node.Info.APIKey+"\n")
	require.Equal(t, "hello", elsewhere.Run(t, "kv", "get", "greeting").Stdout)
	file := filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(file, []byte(node.Info.APIKey+"\r\n"), 0o600))
	require.Equal(t, "hello", elsewhere.With("FLOTILLA_API_KEY=").Run(t, "kv", "get", "greeting", "--api-token-file", file).Stdout)

	operators := curl{base: node.Info.OpsURL}
	for _, path := range []string{"/healthz", "/readyz", "/status", "/debug/pprof/cmdline"} {
		operators.get(t, path).ok(t)
	}
	require.Contains(t, operators.get(t, "/metrics").ok(t).body, "flotilla_")

	node.Stop(t)
	former := node.Info.APIKey
	node.Start(t)
	require.Equal(t, former, node.Info.APIKey, "a second start keeps the key")
	require.Equal(t, "hello", curlOf(node).get(t, "/v1/kv/greeting").ok(t).body, "a second start keeps the data")

	// If dev.json is damaged or lost, the node issues a new API key and keeps its data.
	node.Stop(t)
	require.NoError(t, os.WriteFile(filepath.Join(node.DataDir, "dev.json"), []byte("{"), 0o600))
	node.Start(t)
	require.NotEqual(t, former, node.Info.APIKey)
	require.Equal(t, "hello", curlOf(node).get(t, "/v1/kv/greeting").ok(t).body)
}

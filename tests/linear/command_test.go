package linear

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/clients/verify"
	"github.com/flotillakv/flotilla/tests/process"
)

// The verdicts type holds the output of `flotilla verify -o json`.
type verdicts struct {
	Verdict    verify.Verdict
	Primitives []struct {
		Name          string
		Verdict       verify.Verdict
		Seen, History []string
	}
	Nodes []struct{ Answered int }
}

// beginVerify starts `flotilla verify` against all nodes of a cluster.
func beginVerify(t *testing.T, c *process.Cluster, flags ...string) (end func() (verdicts, process.Result)) {
	t.Helper()
	home := process.NewHome(t).With("FLOTILLA_API_URL="+strings.Join(c.APIURLs(0), ","), "FLOTILLA_API_KEY="+c.Info.APIKey)
	ended := home.Begin(t, "", slices.Concat([]string{"verify", "-o", "json", "--history-dir", t.TempDir(), "--patience", "2m"}, flags)...)
	return func() (told verdicts, result process.Result) {
		result = ended()
		require.NoError(t, json.Unmarshal([]byte(result.Stdout), &told), result.Stderr)
		return told, result
	}
}

func namespacesOf(t *testing.T, c *process.Cluster) (names []string) {
	t.Helper()
	for ns, err := range c.Client(t, 0).Namespaces(t.Context()) {
		require.NoError(t, err)
		names = append(names, ns.Name)
	}
	return names
}

// TestVerifyCommandReportsOnlyRealViolations checks that `flotilla verify` passes when a node is killed, and fails when nodes ignore
// fencing tokens.
func TestVerifyCommandReportsOnlyRealViolations(t *testing.T) {
	t.Parallel()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: nodes, Flags: []string{"--data-shards", "1"}, Faults: true})
	c.WaitReplicated(t, 0, nodes, recoverMax)
	before := namespacesOf(t, c)
	kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
	own, err := kv.Put(t.Context(), "own", nil, nil)
	require.NoError(t, err)

	// After a namespace is deleted, new namespaces start with very high revisions and fencing tokens. The command must handle that.
	require.NoError(t, c.Client(t, 0).CreateNamespaces(t.Context(), "former"))
	require.NoError(t, c.Client(t, 0).DeleteNamespaces(t.Context(), "former"))

	end := beginVerify(t, c, "--duration", "3s")
	require.Eventually(t, func() bool { return len(namespacesOf(t, c)) > len(before) }, time.Minute, 10*time.Millisecond)
	c.Nodes[2].Kill(t)
	c.Nodes[2].Start(t)
	told, result := end()
	require.Equal(t, verify.Passed, told.Verdict, result.Stdout)
	require.Zero(t, result.Code)
	require.Len(t, told.Primitives, len(verify.Primitives()))
	require.Positive(t, told.Nodes[0].Answered)
	require.Positive(t, told.Nodes[1].Answered)

	// Do not inject stale reads here, because the faulty node might never see the namespaces that `flotilla verify` creates.
	// TestPlantedStaleReadBugIsFound covers stale reads.
	for node := range nodes {
		c.SetFaults(t, node, process.Faults{UnfencedPuts: true})
	}
	told, result = beginVerify(t, c, "--duration", "2s", "--only", "locks,elections")()
	require.Equal(t, 6, result.Code, result.Stdout)
	require.Equal(t, verify.Violated, told.Verdict)
	require.Len(t, told.Primitives, 2)
	for _, p := range told.Primitives {
		require.Equal(t, verify.Violated, p.Verdict, result.Stdout)
		history, err := os.ReadFile(p.History[0])
		require.NoError(t, err)
		require.Contains(t, string(history), p.Seen[0])
		require.Contains(t, string(history), "caller 1: ")
	}

	for node := range nodes {
		c.SetFaults(t, node, process.Faults{})
	}
	told, result = beginVerify(t, c, "--duration", "1s", "--only", "keys", "--check-timeout", "1ns")()
	require.Equal(t, 5, result.Code)
	require.Equal(t, verify.Inconclusive, told.Verdict)
	require.Contains(t, result.Stdout, "the checker ran out of time")

	const nobody = "http://127.0.0.1:1"
	result = process.NewHome(t).With("FLOTILLA_API_KEY="+c.Info.APIKey).Run(t, "verify", "--only", "configuration", "--duration", "1s", "--patience", "3s",
		"--api-url", c.APIURLs(0)[0]+","+nobody)
	require.Equal(t, 5, result.Code, result.Stdout)
	require.Contains(t, result.Stdout, nobody+" never responded")

	require.Equal(t, before, namespacesOf(t, c))
	after, err := kv.Put(t.Context(), "own", nil, nil)
	require.NoError(t, err)
	require.Equal(t, own.Revision+1, after.Revision, "something was written to the tenant's own namespace")
}

package e2e

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/clients/bench"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestBenchAndVerifyCommandsLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	node := process.NewHome(t).Dev(t, filepath.Join(t.TempDir(), "data"))
	run := func(line string) process.Result { return node.Home.Run(t, strings.Fields(line)...) }
	before := run("namespace list").Stdout

	result := run("bench --duration 200ms --keys 150 --callers 4 -o json")
	require.Zero(t, result.Code, result.Stdout+result.Stderr)
	answers := json.NewDecoder(strings.NewReader(result.Stdout))
	for _, w := range bench.Workloads() {
		var told struct {
			Workload  string
			Succeeded int
		}
		require.NoError(t, answers.Decode(&told))
		require.Equal(t, w.Name, told.Workload)
		require.Positive(t, told.Succeeded)
	}

	for _, command := range []string{"bench", "verify"} {
		running := node.Home.Launch(t, command, "--duration", "10m")
		running.Await(t, "working in "+command+"-")
		require.NotEqual(t, before, run("namespace list").Stdout)
		require.NotZero(t, running.End(t))
		require.Equal(t, before, run("namespace list").Stdout)
	}

	var made struct{ Secret string }
	require.NoError(t, json.Unmarshal([]byte(run("key create --allow read,write -o json").Stdout), &made))
	result = run("verify --api-key " + made.Secret)
	require.Equal(t, 4, result.Code, result.Stderr)
	require.Contains(t, result.Stderr, "requires an API key with full access")
}

package linear

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/clients/verify"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

const callers = 16

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

// TestConcurrentCallsAreLinearizable checks linearizability on a single node, with no faults injected.
func TestConcurrentCallsAreLinearizable(t *testing.T) {
	t.Parallel()
	node := process.Dev(t)
	w := &verify.Workload{Ports: clients(t, node, 2), Seed: process.Seed(t), Callers: callers, Calls: calls(), Start: time.Now()}
	history, err := w.Run(t.Context())
	require.NoError(t, err)
	require.Empty(t, w.Failed, "a node that runs answers every call")
	requireLinearizable(t, settled(t, node.Client(t).Namespace(node.Info.Namespace).KV, history))

	// The checker must reject the same history if it ends with a stale read.
	last := &history[len(history)-1]
	for _, op := range history {
		out := as[verify.Output](op.Output)
		if op.Input == last.Input && out.Found != [verify.KeysPerGroup]verify.Version{} && out.Found != as[verify.Output](last.Output).Found {
			last.Output = out
			break
		}
	}
	require.False(t, porcupine.CheckOperations(verify.KeysModel(), history), "a stale read was not noticed")
}

// TestCallsAreLinearizableAcrossCrashes kills and restarts the node twice under load. The client retries automatically, so a write
// with a lost response must be applied only once.
func TestCallsAreLinearizableAcrossCrashes(t *testing.T) {
	t.Parallel()
	node := process.Dev(t)
	w := &verify.Workload{
		// Use several clients, because each has its own retry budget.
		Ports: clients(t, node, 8), Seed: process.Seed(t), Callers: callers, Calls: calls(),
		// The long timeout lets calls outlast a restart, even on a busy machine.
		Patience: 30 * time.Millisecond, Timeout: recoverMax, Start: time.Now(),
	}
	var history []porcupine.Operation
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		history, err = w.Run(context.WithoutCancel(t.Context()))
	}()
	type outage struct{ killed, exited int64 }
	var outages []outage
	for _, after := range []int64{w.Calls / 3, 2 * w.Calls / 3} {
		for made := w.Made.Load(); made <= after; made = w.Made.Load() { // keep waiting as long as the workload makes progress
			require.Eventually(t, func() bool { return w.Made.Load() > made }, time.Minute, time.Millisecond)
		}
		killed := w.Now()
		node.Kill(t)
		// The node can respond before it prints its ready line, so the outage is measured up to its exit.
		outages = append(outages, outage{killed, w.Now()})
		node.Start(t)
	}
	<-done
	require.NoError(t, err)

	retried := 0
	for _, op := range history {
		for _, o := range outages {
			if as[verify.Input](op.Input).Kind.Writes() && op.Call < o.killed && op.Return > o.exited && op.Return != verify.Never {
				retried++
			}
		}
	}
	require.Positive(t, retried, "no write was begun before a crash and answered after it")
	t.Logf("%d writes were begun before a crash and answered after it", retried)
	requireLinearizable(t, settled(t, node.Client(t).Namespace(node.Info.Namespace).KV, history))
}

func calls() int64 {
	if process.Slow() {
		return 40_000
	}
	return 6_000
}

// The clients function creates n clients for a node's namespace.
func clients(t *testing.T, node *process.Process, n int) []verify.Port {
	t.Helper()
	var handles []verify.Port
	for range n {
		handles = append(handles, verify.SDK{KV: node.Client(t).Namespace(node.Info.Namespace).KV})
	}
	return handles
}

// The settled function determines whether each write with an unknown outcome was applied. It uses the namespace's revision history.
func settled(t *testing.T, kv *flotilla.KV, history []porcupine.Operation) []porcupine.Operation {
	t.Helper()
	history, err := verify.Settled(t.Context(), kv, 1, history)
	require.NoError(t, err)
	return history
}

// requireLinearizable checks a history, and saves a visualization if it fails.
func requireLinearizable(t *testing.T, history []porcupine.Operation) {
	t.Helper()
	start := time.Now()
	result, info := porcupine.CheckOperationsVerbose(verify.KeysModel(), history, 5*time.Minute)
	t.Logf("%d operations: %s, checked in %s", len(history), result, time.Since(start).Round(time.Millisecond))
	if result == porcupine.Ok {
		return
	}
	path := filepath.Join(os.TempDir(), "flotilla-"+t.Name()+".html")
	require.NoError(t, porcupine.VisualizePath(verify.KeysModel(), info, path))
	require.FailNow(t, "the history is not linearizable", "%s: open %s in a browser", result, path)
}

// The `as` function converts an untyped value from the linearizability checker to type T.
func as[T any](value any) T {
	typed, _ := value.(T)
	return typed
}

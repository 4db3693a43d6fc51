package process

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// faultsVariable is the environment variable with the path of a node's fault file.
const faultsVariable = "FLOTILLA_FAULTS"

// Faults lists the faults to inject into a node. The zero value injects none. See shards/fault.
type Faults struct {
	// SyncDelayMS delays each disk sync.
	SyncDelayMS int64 `json:"sync_delay_ms"`
	// ClockStepSeconds offsets the wall clock.
	ClockStepSeconds int64 `json:"clock_step_seconds"`
	// StaleReads makes the node serve linearizable reads without asking the leader.
	StaleReads bool `json:"stale_reads"`
	// UnfencedPuts makes the node ignore the fencing tokens of puts.
	UnfencedPuts bool `json:"unfenced_puts"`
}

func (c *Cluster) faultsFile(node int) string {
	return filepath.Join(c.dir, nodeName(node)+"-faults.json")
}

// SetFaults sets the faults of the node with the given index. A running node applies them after a short delay, and a stopped
// node when it starts.
func (c *Cluster) SetFaults(t *testing.T, node int, f Faults) {
	t.Helper()
	require.True(t, c.cfg.Faults, "the nodes were built without faults")
	data, err := json.Marshal(f)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(c.faultsFile(node)+".new", data, 0o600))
	require.NoError(t, os.Rename(c.faultsFile(node)+".new", c.faultsFile(node)))
}

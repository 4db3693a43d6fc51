package linear

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// TestNodeWithAHungDiskShutsDown checks that the node exits soon after one signal, and immediately after a second signal. Acknowledged
// writes survive.
func TestNodeWithAHungDiskShutsDown(t *testing.T) {
	t.Parallel()
	for _, twice := range []bool{false, true} {
		t.Run(fmt.Sprintf("twice=%t", twice), func(t *testing.T) {
			t.Parallel()
			c := process.StartCluster(t, process.ClusterConfig{Nodes: 1, Flags: []string{"--data-shards", "1"}, Faults: true})
			node := c.Nodes[0]
			kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
			c.SetFaults(t, 0, process.Faults{SyncDelayMS: time.Hour.Milliseconds()})
			acknowledged := 0
			for { // until the disk hangs
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				_, err := kv.Put(ctx, fmt.Sprint(acknowledged), nil, nil)
				cancel()
				if err != nil {
					break
				}
				acknowledged++
			}
			code, took := node.End(t, twice)
			require.NotZero(t, code, "a failed shutdown must return a nonzero exit code")
			if twice {
				require.Less(t, took, 5*time.Second)
			} else {
				require.Contains(t, node.Output(), "it hung while")
				require.Less(t, took, 15*time.Second, "it has 8 s, and the machine may be busy")
			}
			c.SetFaults(t, 0, process.Faults{})
			node.Start(t)
			for i := range acknowledged {
				_, err := kv.Get(t.Context(), fmt.Sprint(i), nil)
				require.NoError(t, err)
			}
		})
	}
}

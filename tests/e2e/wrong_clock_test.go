package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestNoDataIsDeletedWhenTheClockIsAYearAhead(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restart), func(t *testing.T) {
			t.Parallel()
			place := t.TempDir()
			c := process.StartCluster(t, process.ClusterConfig{Nodes: 1, Faults: true, Flags: []string{
				"--data-shards", "1", "--backup-to", place, "--backup-every", "1s", "--backup-keep-within", "30d",
			}})
			operate := func(args ...string) {
				t.Helper()
				result := c.Operate(t, 0, args...)
				require.Equal(t, done, result.Code, result.Stderr)
			}
			backups := func() []string {
				list, _ := filepath.Glob(filepath.Join(place, "_cluster.*", "manifest.json"))
				return list
			}
			awaitBackups := func() {
				t.Helper()
				before := len(backups())
				require.Eventually(t, func() bool { return len(backups()) >= before+2 }, 2*time.Minute, 20*time.Millisecond)
			}
			setClock := func(seconds int64) {
				if restart {
					c.Nodes[0].Stop(t)
					defer c.Nodes[0].Start(t)
				}
				c.SetFaults(t, 0, process.Faults{ClockStepSeconds: seconds})
			}
			kv := c.Client(t, 0).Namespace("default").KV
			old, err := kv.Put(t.Context(), "k", []byte("old"), nil)
			require.NoError(t, err)
			_, err = kv.Put(t.Context(), "k", []byte("new"), nil)
			require.NoError(t, err)
			operate("tenant", "create", "kept")
			operate("tenant", "create", "erased")
			operate("tenant", "delete", "kept")
			awaitBackups()
			before := backups()

			setClock(365 * 24 * 3600)
			awaitBackups()
			operate("tenant", "delete", "erased", "--grace", "0")
			require.Eventually(t, func() bool { return c.Operate(t, 0, "tenant", "create", "erased").Code == done }, time.Minute, 200*time.Millisecond)

			if restart { // the node stops during a backup, whose deadline is then a year away
				c.Nodes[0].Info.OpsURL = c.OpsURL(0)
				admin := adminOf(t, c.Nodes[0])
				require.Eventually(t, func() bool {
					_, err := admin.BeginBackup(t.Context(), &adminv1.BeginBackupRequest{Tenant: c.Info.Tenant, Namespace: "default"})
					return err == nil
				}, time.Minute, 50*time.Millisecond)
			}
			setClock(0)
			operate("tenant", "resume", "kept")
			awaitBackups()
			require.Subset(t, backups(), before)
			_, err = kv.Get(t.Context(), "k", &flotilla.GetOptions{Revision: old.Revision})
			require.NoError(t, err)
		})
	}
}

func TestNodeWithAWrongClockAtStartupUsesTheTimeOfTheMajority(t *testing.T) {
	t.Parallel()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Faults: true, Flags: []string{"--data-shards", "1"}})
	c.WaitReplicated(t, 0, 3, time.Minute)
	require.Equal(t, done, c.Operate(t, 0, "tenant", "create", "kept").Code)
	require.Equal(t, done, c.Operate(t, 0, "tenant", "delete", "kept").Code)
	c.Nodes[1].Stop(t)
	c.SetFaults(t, 1, process.Faults{ClockStepSeconds: 365 * 24 * 3600})
	c.Nodes[1].Start(t)
	require.Eventually(t, func() bool { return c.Operate(t, 1, "tenant", "resume", "kept").Code == done }, time.Minute, 200*time.Millisecond)
}

// When the first node starts, it has no peer to compare its clock with. When the second node starts, the two clocks disagree
// and neither has a majority.
func TestWrongClockOnTheFirstRestartedNodeDoesNotAdvanceClusterTime(t *testing.T) {
	t.Parallel()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Faults: true, Flags: []string{"--data-shards", "1"}})
	c.WaitReplicated(t, 0, 3, time.Minute)
	space := c.Client(t, 0).Namespace("default")
	_, err := space.Queue("later").Send(t.Context(), []byte("job"), &flotilla.SendOptions{Delay: 24 * time.Hour})
	require.NoError(t, err)

	// Only the first node has the last write, so it has to become the leader.
	c.Nodes[1].Stop(t)
	_, err = space.KV.Put(t.Context(), "before", nil, nil)
	require.NoError(t, err)
	c.Nodes[2].Kill(t)
	c.Nodes[0].Kill(t)
	c.SetFaults(t, 0, process.Faults{ClockStepSeconds: 365 * 24 * 3600})
	c.Nodes[0].Launch(t)
	require.Eventually(t, func() bool { return strings.Contains(c.Nodes[0].Output(), "will retry") }, time.Minute, 20*time.Millisecond)
	c.Nodes[1].Start(t)

	sent, err := space.Queue("now").Send(t.Context(), []byte("job"), nil)
	require.NoError(t, err)
	messages, err := space.Queue("now").TryReceive(t.Context(), nil)
	require.NoError(t, err)
	require.Equal(t, sent.ID, messages[0].ID)
	require.WithinDuration(t, time.Now(), messages[0].SentAt, time.Hour)
	later, err := space.Queue("later").Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, later.Delayed)
}

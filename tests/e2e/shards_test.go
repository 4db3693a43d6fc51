package e2e

import (
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestShardsAreAddedAndRemoved adds and removes shards that have namespaces. Shard IDs are never reused.
func TestShardsAreAddedAndRemoved(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 2, "--data-shards", "2")
		run := operatorOf(t, c, 1)
		kv := c.Client(t, 1).Namespace(c.Info.Namespace).KV
		_, err := kv.Put(t.Context(), "key", []byte("value"), nil)
		require.NoError(t, err)
		where := func() string {
			return regexp.MustCompile(`shard (\d+) should`).FindStringSubmatch(run("placement explain " + c.Info.Tenant + "/default").Stdout)[1]
		}
		home, other := where(), "3"
		if home == other {
			other = "2"
		}
		for _, tt := range []struct {
			args string
			code int
			want string
		}{
			{args: "shard remove 99", code: notFound, want: "no such shard"},
			{args: "shard remove 1", code: failed, want: "cannot remove the system shard"},
			{args: "shard remove x", code: usage, want: "invalid shard number"},
			{args: "shard add 0", code: usage, want: "greater than 0"},
			{args: "shard add 2000", code: failed, want: "at most 1024"},
			{args: "shard remove " + other + " --wait", want: "is taken away then"},
			{args: "shard remove " + home, code: failed, want: "the last data shard"},
			{args: "shard add", want: "added: 4"},
			{args: "placement move-namespace " + c.Info.Tenant + "/default " + other, code: failed, want: "there is no data shard"},
			{args: "placement move-namespace nonsense 4", code: usage, want: "TENANT/NAMESPACE"},
			{args: "placement cancel-move " + c.Info.Tenant + "/default", code: failed, want: "is not moving"},
			{args: "shard remove " + home + " --wait", want: "is taken away"},
		} {
			result := run(tt.args)
			require.Equal(t, tt.code, result.Code, "%s: stdout %s\nstderr %s", tt.args, result.Stdout, result.Stderr)
			require.Contains(t, result.Stdout+result.Stderr, tt.want, tt.args)
		}
		require.Equal(t, "4", where())
		found, err := kv.Get(t.Context(), "key", nil)
		require.NoError(t, err)
		require.Equal(t, "value", string(found.Value))
		require.Contains(t, run("placement history").Stdout, "removed shard "+home)

		// The removed shards must not come back after a restart.
		for _, node := range c.Nodes {
			node.Stop(t)
			node.Start(t)
		}
		only := regexp.MustCompile(`SHARD +1 +4\n`)
		require.Eventually(t, func() bool { return only.MatchString(run("placement status").Stdout) }, time.Minute, 50*time.Millisecond)
		found, err = kv.Get(t.Context(), "key", nil)
		require.NoError(t, err)
		require.Equal(t, "value", string(found.Value))
	})
}

func TestNamespacesAreNotPlacedOnANewShardUntilItIsFullyReplicated(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "1")
		c.WaitReplicated(t, 0, 3, time.Minute)
		operator := operatorOf(t, c, 1)
		run := func(code int, args string) string {
			result := operator(args)
			require.Equal(t, code, result.Code, "%s: %s", args, result.Stderr)
			return result.Stdout + result.Stderr
		}
		run(done, "placement pause")
		run(done, "shard add")
		run(done, "tenant create early")
		require.Contains(t, run(done, "placement explain early/default"), "shard 2 should")
		require.Contains(t, run(failed, "placement move-namespace early/default 3"), "does not have all its replicas")

		run(done, "placement resume")
		c.WaitReplicated(t, 1, 3, time.Minute)
		run(done, "tenant create late")
		require.Contains(t, run(done, "placement explain late/default"), "shard 3 should")

		run(done, "shard add")
		run(done, "placement move-namespace early/default 4 --wait")
		require.True(t, c.Status(1).Replicated(3))
	})
}

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// One namespace overloads its shard with writes, and another with reads. Each shares its shard with an idle namespace. The cluster status
// must recommend more shards. Once they are added, both busy namespaces must move to the new shards while in use.
func TestBusyNamespacesMoveOffHotShards(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		// With this threshold, 7 writes or 17 reads of 2 KB per second make a shard hot.
		c := process.NewCluster(t, 3, "--data-shards", "2", "--hot-shard-percent", "0.02")
		c.WaitReplicated(t, 0, 3, time.Minute)
		client := c.Client(t, 0)
		for _, name := range []string{"reader", "writer", "quiet"} { // namespaces are assigned to the two shards in turn, starting with "default"
			require.NoError(t, client.CreateNamespaces(t.Context(), name))
		}
		reader, writer, value := client.Namespace("reader").KV, client.Namespace("writer").KV, make([]byte, 2000)
		_, err := reader.Put(t.Context(), "k", value, nil)
		require.NoError(t, err)

		// loadUntil keeps up the load until the output of a command contains all the given texts.
		loadUntil := func(command string, texts ...string) {
			t.Helper()
			ticker := time.NewTicker(time.Second)
			defer ticker.Stop()
			for second, missing := 1, true; missing; second++ {
				var calls errgroup.Group
				for range 15 {
					calls.Go(func() error { _, err := writer.Put(t.Context(), "k", value, nil); return err })
				}
				for range 50 {
					calls.Go(func() error { _, err := reader.Get(t.Context(), "k", nil); return err })
				}
				require.NoError(t, calls.Wait())
				if <-ticker.C; second%10 != 0 {
					continue
				}
				out := c.Operate(t, 0, "placement", command).Stdout
				require.Less(t, second, 600, "waiting for %q in:\n%s", texts, out)
				missing = false
				for _, text := range texts {
					missing = missing || !strings.Contains(out, text)
				}
			}
		}

		const needsShard = " causes most of it, and needs a shard with fewer neighbors: add a shard"
		loadUntil("status", "/reader"+needsShard, "/writer"+needsShard)
		require.Zero(t, c.Operate(t, 0, "shard", "add", "2").Code)
		loadUntil("history", "/writer from shard 2 to shard", "/reader from shard 3 to shard")
		loadUntil("status", "/reader has the shard to itself", "/writer has the shard to itself")
	})
}

package e2e

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// Restoring a data directory from an older copy loses the newest revisions. A watch that has already seen them must start over, because
// their numbers will be reused for other changes.
func TestWatchStartsOverAfterADataDirectoryRollback(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		cluster := process.NewCluster(t, 1)
		node, kv := cluster.Nodes[0], cluster.Client(t, 0).Namespace("default").KV
		put := func(value string) {
			t.Helper()
			_, err := kv.Put(t.Context(), "a", []byte(value), nil)
			require.NoError(t, err)
		}
		put("copied")
		node.Stop(t)
		kept := t.TempDir()
		require.NoError(t, os.CopyFS(kept, os.DirFS(node.DataDir)))
		node.Start(t)

		seen, ended := make(chan string, 100), make(chan error, 1)
		go func() {
			for event, err := range kv.Watch(t.Context(), flotilla.Prefix("a"), &flotilla.WatchOptions{From: 2}) {
				if err != nil {
					ended <- err
					return
				}
				seen <- string(event.KV.Value)
			}
		}()
		put("1")
		put("2")
		for _, want := range []string{"copied", "1", "2"} {
			require.Equal(t, want, <-seen)
		}
		node.Stop(t)
		require.NoError(t, os.RemoveAll(node.DataDir))
		require.NoError(t, os.CopyFS(node.DataDir, os.DirFS(kept)))
		node.Start(t)
		select {
		case err := <-ended:
			_, compacted := errors.AsType[*flotilla.CompactedError](err)
			require.True(t, compacted, "%v", err)
		case <-time.After(time.Minute):
			require.Fail(t, "the watch did not return an error")
		}
	})
}

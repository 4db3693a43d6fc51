package e2e

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestClusterBacksItselfUp checks that one node at a time takes backups, and that another takes over if it dies. A metric must report the
// age of the last backup, and that backup must be restorable.
func TestClusterBacksItselfUp(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		place := t.TempDir()
		c := process.NewCluster(t, 3, "--data-shards", "1", "--backup-to", place, "--backup-every", "1s")
		c.WaitReplicated(t, 0, 3, time.Minute)
		kv := c.Client(t, 0).Namespace("default").KV
		_, err := kv.Put(t.Context(), "greeting", []byte("hello"), nil)
		require.NoError(t, err)

		tells := func(node int) bool {
			response, err := http.Get(c.OpsURL(node) + "/metrics")
			if err != nil {
				return false
			}
			defer response.Body.Close()
			text, _ := io.ReadAll(response.Body)
			return regexp.MustCompile(`\nflotilla_backup_age_seconds \d\.`).Match(text) // less than 10 s, however busy the machine is
		}
		last := ""
		for round := range 2 {
			acts := -1
			require.Eventually(t, func() bool {
				for node := range c.Nodes {
					if tells(node) {
						acts = node
					}
				}
				return acts >= 0
			}, time.Minute, 50*time.Millisecond)
			_, err := kv.Put(t.Context(), fmt.Sprint("round-", round), nil, nil)
			require.NoError(t, err)
			before := c.Home.Run(t, "backup", "list", place).Stdout
			if round == 0 {
				c.Nodes[acts].Kill(t)
			}
			// The long timeout is needed because a node that dies during a backup blocks further backups of that namespace for a minute.
			require.Eventually(t, func() bool {
				last = c.Home.Run(t, "backup", "list", place).Stdout
				return strings.Count(last, "_cluster.") > strings.Count(before, "_cluster.")+1
			}, 3*time.Minute, 200*time.Millisecond)
			if round == 0 {
				c.Nodes[acts].Start(t)
			}
		}
		require.Contains(t, last, "audit log and usage")
		result := c.Operate(t, 0, "backup", "restore", place, "test/copy", "--from", "test/default")
		require.Equal(t, done, result.Code, result.Stderr)
		for _, key := range []string{"greeting", "round-0", "round-1"} {
			_, err := c.Client(t, 0).Namespace("copy").KV.Get(t.Context(), key, &flotilla.GetOptions{})
			require.NoError(t, err, key)
		}
	})
}

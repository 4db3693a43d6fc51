package chaos

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// damages lists the ways in which TestEveryFileCanBeDamaged corrupts a file. Each function receives the file's content.
var damages = []struct {
	name  string
	apply func(path string, content []byte) error
}{
	{"delete", func(path string, _ []byte) error { return os.RemoveAll(path) }},
	{"truncate", func(path string, content []byte) error { return os.Truncate(path, int64(middle(content))) }},
	{"flip", func(path string, content []byte) error {
		damaged := []byte(string(content))
		damaged[middle(content)] ^= 1
		return os.WriteFile(path, damaged, 0o600)
	}},
}

// middle returns the offset of the middle nonzero byte, so that damage hits data instead of padding.
func middle(content []byte) int {
	used := []int{0}
	for i, b := range content {
		if b != 0 {
			used = append(used, i)
		}
	}
	return used[len(used)/2]
}

// TestEveryFileCanBeDamaged damages each file and directory of a stopped single node in turn. The node must either serve all
// its data, or report the damaged file and what the operator should do. Damage to a data block of the store is reported by the
// running node.
func TestEveryFileCanBeDamaged(t *testing.T) {
	var (
		quick    = regexp.MustCompile(`^(flip .*(\.ds|\.ID|\.log|\.blob|identity.json)|truncate .*(\.log|starts.json)|delete (raft|replicas.json|state/db))$`)
		harmless = regexp.MustCompile(`\.json|\.ds|\.ID|LOCK|snapshot|length|^flip .*\.log`)
		nextStep = regexp.MustCompile(`(?i)restore a backup|restore the data directory|flotilla recover`)
	)
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 1, "--data-shards", "1")
		node, kv := c.Nodes[0], c.Client(t, 0).Namespace(c.Info.Namespace).KV
		put(t, c, 0, "first")
		require.Zero(t, c.Operate(t, 0, "placement", "snapshot", "2").Code)
		putStoredValues(t, kv)
		keys := keysOf(t, kv)
		node.Stop(t)
		saved := t.TempDir()
		require.NoError(t, os.CopyFS(saved, os.DirFS(node.DataDir)))
		intact := os.DirFS(saved)

		// complaint starts the node, and returns the reason why it exited or is not ready. If the node is healthy, complaint checks its
		// data and returns "".
		complaint := func() string {
			node.Launch(t, "--scrub-interval", "1s")
			var page string
			require.Eventually(t, func() bool {
				page = opsPage(c, 0, "/readyz")
				return node.HasEnded() || nextStep.MatchString(page) ||
					strings.Contains(opsPage(c, 0, "/metrics"), "flotilla_scrub_last_success_timestamp_seconds 1")
			}, outageMax, 500*time.Millisecond)
			if node.HasEnded() {
				return "exited: " + node.Output()
			}
			defer node.Kill(t)
			if nextStep.MatchString(page) {
				return page
			}
			node.WaitReady(t)
			requireStoredValues(t, kv, nil)
			require.Equal(t, keys, keysOf(t, kv))
			put(t, c, 0, "later")
			return ""
		}
		require.NoError(t, fs.WalkDir(intact, ".", func(name string, _ fs.DirEntry, err error) error {
			content, _ := fs.ReadFile(intact, name) // empty for a directory
			for _, damage := range damages {
				what := damage.name + " " + name
				if name == "." || len(content) == 0 && damage.name != "delete" || !process.Slow() && !quick.MatchString(what) {
					continue
				}
				t.Log(what)
				path := filepath.Join(node.DataDir, name)
				require.NoError(t, os.RemoveAll(node.DataDir))
				require.NoError(t, os.CopyFS(node.DataDir, intact))
				require.NoError(t, damage.apply(path, content))
				if text := complaint(); text != "" {
					require.NotRegexp(t, harmless, what, text)
					require.Regexp(t, nextStep, text)
					require.Contains(t, text, filepath.Dir(path))
					if damage.name != "delete" { // the node may know only a pattern for a missing file
						require.Contains(t, text, filepath.Base(path))
					}
					if strings.Contains(text, "flotilla recover") {
						recovered := c.Home.Run(t, "recover", "--data-dir", node.DataDir, "--yes")
						require.Zero(t, recovered.Code, recovered.Stderr)
						require.Empty(t, complaint())
					}
				}
			}
			return err
		}))
	})
}

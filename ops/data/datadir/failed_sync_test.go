package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/internal/testkit/disktest"
)

// For each operation on a data directory, the test makes each fsync fail in turn, or kills the process just before that fsync. The next
// process repeats the operation, and everything that it then sees must survive a reboot. The test is not parallel because it replaces
// fsync.
func TestFailedSyncIsNeverTrusted(t *testing.T) {
	const cluster = "00000000-0000-4000-8000-000000000001"
	secret := func(d *Dir) string { return filepath.Join(d.Path(), "secret") }
	state := func(d *Dir) string {
		text, _ := os.ReadFile(secret(d))
		return fmt.Sprint(d.Identity(), d.Replicas(), d.Outdated(), d.MissingEntry(1, 1), d.IsFounding(), d.IsRecovering(), string(text))
	}
	// Each step of a task simulates a separate process. If a step fails, it is repeated once and must then succeed.
	for name, steps := range map[string][]func(*Dir) error{
		"open": {func(*Dir) error { return nil }},
		"mark": {
			func(d *Dir) error { return d.MarkReplica(1, 1) },
			func(d *Dir) error { return d.MarkReplica(2, 1) },
		},
		"unmark": {
			func(d *Dir) error { return errors.Join(d.MarkReplica(1, 1), d.DistrustReplica(1, 1)) },
			func(d *Dir) error { return d.UnmarkReplica(1, 1) },
		},
		"distrust": {
			func(d *Dir) error { return d.NoteStart("process", "") },
			func(d *Dir) error { return d.DistrustReplica(1, 1) },
		},
		"missing entry": {
			func(d *Dir) error { return d.NoteMissingEntry(1, 1, 5) },
			func(d *Dir) error { return d.Trust() },
		},
		"secret": {func(d *Dir) error {
			if _, err := os.Stat(secret(d)); !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			return WriteSecret(secret(d), []byte("secret"))
		}},
		"founding": {
			func(d *Dir) error { return BeginFounding(d.Path()) },
			func(d *Dir) error { return EndFounding(d.Path()) },
		},
		"recovery": {
			func(d *Dir) error { _, err := d.BeginRecovery(cluster); return err },
			func(d *Dir) error { return d.FinishRecovery([]Replica{{Shard: 1, Replica: 1}}) },
		},
	} {
		for _, killed := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/killed=%t", name, killed), func(t *testing.T) {
				for failing := 1; ; failing++ {
					disk := disktest.New(t, failing, killed)
					t.Cleanup(fsync.Replace(disk.Sync))
					var seen string
					process := func(root string, step func(*Dir) error) error {
						path := filepath.Join(root, "flotilla", "data")
						defer func() { _ = os.Remove(filepath.Join(path, lockName)) }() // a killed Open still holds its lock
						return disk.Run(func() error {
							d, err := Open(path, Options{Recover: true})
							if err != nil {
								return err
							}
							defer func() { require.NoError(t, d.Close()) }()
							err = step(d)
							seen = state(d)
							return err
						})
					}
					for _, step := range steps {
						if process(disk.Root, step) != nil {
							require.NoError(t, process(disk.Root, step))
						}
					}
					if !disk.Failed {
						return
					}
					before := seen
					require.NoError(t, process(disk.Reboot(), func(*Dir) error { return nil }), "sync %d", failing)
					require.Equal(t, before, seen, "sync %d", failing)
				}
			})
		}
	}
}

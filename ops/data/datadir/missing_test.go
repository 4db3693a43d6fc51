package datadir_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
)

func TestMissingEntryIsRememberedUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		giveUp func(*datadir.Dir) error
		// other is the index that remains for a replica of another shard.
		other uint64
	}{
		"the replica is removed":     {giveUp: func(d *datadir.Dir) error { return d.UnmarkReplica(2, 3) }, other: 70},
		"the older copy is accepted": {giveUp: (*datadir.Dir).Trust},
		"the cluster is recovered": {giveUp: func(d *datadir.Dir) error {
			if _, err := d.BeginRecovery(""); err != nil {
				return err
			}
			return d.FinishRecovery(nil)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := open(t, t.TempDir(), datadir.Options{})
			require.NoError(t, dir.NoteMissingEntry(2, 3, 40))
			require.NoError(t, dir.NoteMissingEntry(4, 3, 70))
			require.NoError(t, dir.NoteMissingEntry(2, 3, 50))
			dir = restart(t, dir)
			require.EqualValues(t, 50, dir.MissingEntry(2, 3))
			require.Zero(t, dir.MissingEntry(2, 4))

			require.NoError(t, test.giveUp(dir))
			dir = restart(t, dir)
			require.Zero(t, dir.MissingEntry(2, 3))
			require.Equal(t, test.other, dir.MissingEntry(4, 3))
		})
	}
}

package repair

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/setaside"
)

func TestRepeatedRepairsBackOff(t *testing.T) {
	t.Parallel()
	dir, start := t.TempDir(), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	now := start
	for replica, minutes := range []int{0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60} {
		now = now.Add(time.Duration(minutes) * time.Minute)
		if minutes > 0 {
			require.ErrorContains(t, checkSetAsideRate(dir, 2, now.Add(-time.Second)), "keep diverging")
		}
		require.NoError(t, checkSetAsideRate(dir, 2, now))
		_, err := setaside.Save(dir, setaside.Replica{Shard: 2, Replica: uint64(replica), SetAside: now, ClusterID: "c"}, func(io.Writer) error { return nil })
		require.NoError(t, err)
	}
	require.NoError(t, checkSetAsideRate(dir, 3, now), "other shards are not delayed")
	require.NoError(t, checkSetAsideRate(dir, 2, start.Add(-time.Hour)), "the clock was set back")
}

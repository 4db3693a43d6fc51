package machine_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// A "moment" is a stored record of the revision that a namespace had at a certain time. The test writes once per second, with idle
// periods and restarts. For any time, the latest record up to that time must be at most 10 revisions behind, and never ahead.
func TestTimesAreMappedToRevisions(t *testing.T) {
	t.Parallel()
	s := levelled(t)
	const second = 1000
	had := make(map[uint64]uint64) // the revision at each second
	now := uint64(1_000_000_000) * second
	for i := range 2000 {
		now += second
		if i%500 > 400 { // leave an idle period without writes
			had[now] = had[now-second]
			continue
		}
		had[now] = revision(t, s.at(now, now, put(7, 1, fmt.Sprint("k", i), "v", "")))
		if i%100 == 0 {
			s.load()
		}
	}

	var moments []machine.Moment
	view := s.rows.NewView()
	it := view.Rows(machine.TableAges, 0, nil, nil)
	for it.Next() {
		value, err := it.Value()
		require.NoError(t, err)
		moments = append(moments, machine.MomentsOf(&internalv1.MovedRow{Table: uint32(machine.TableAges), Value: value})...)
	}
	require.NoError(t, it.Close())
	require.NoError(t, view.Close())
	require.Greater(t, len(moments), 150)

	for at, revision := range had {
		known := uint64(0)
		for _, m := range moments {
			if m.TimeMS <= at {
				known = max(known, uint64(m.Revision))
			}
		}
		if at > 1_000_000_020*second && at < now-20*second {
			require.LessOrEqual(t, known, revision)
			require.GreaterOrEqual(t, known+10, revision)
		}
	}
	require.Empty(t, machine.MomentsOf(&internalv1.MovedRow{Table: uint32(machine.TableAges), Value: []byte{1, 0x80}}))
	require.Empty(t, machine.MomentsOf(&internalv1.MovedRow{Table: uint32(machine.TableVersions), Value: []byte{1, 2, 3}}))
}

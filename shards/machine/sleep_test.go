package machine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// An idle namespace is put to sleep, which pauses its leases. They must neither expire nor use memory, even after a restart or a move.
// The leases get their full TTL again when a gateway or a write wakes the namespace.
func TestLeasesOfASleepingNamespaceDoNotExpire(t *testing.T) {
	t.Parallel()
	sleep := &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SLEEP, Sleep: 1}
	wake := &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_WAKE, Sleep: 1}
	for name, byWrite := range map[string]bool{"woken by a gateway": false, "woken by a write": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			one, other := levelled(t), levelled(t)
			m := &mover{t: t, from: one, to: other, epoch: 1, bytesMax: 1000, now: 100_000, ahead: map[*shard]uint64{other: 50_000_000}}
			require.NoError(t, m.do(one, grant(moving, 5, 10*time.Second)).Err)
			written := revision(t, m.do(one, putOn(moving, 5, "leased")))
			m.step(one, 1, sleep)
			require.Zero(t, one.machine.Leases())
			one.load()
			require.Zero(t, one.machine.Leases(), "after a restart")

			m.now += 60_000
			m.begin()
			m.finish()
			require.Zero(t, other.machine.Leases(), "after a move")
			m.now += 60_000
			m.expire(other)
			view := other.rows.NewView()
			row, _, err := view.Row(machine.TableState, moving, nil)
			require.NoError(t, err)
			state, _, err := machine.DecodeNamespaceState(row)
			require.NoError(t, err)
			require.NoError(t, view.Close())
			require.EqualValues(t, written, state.CompactRevision)

			if byWrite {
				require.NoError(t, m.do(other, m.inNamespace(put(moving, 0, "woke", "", ""))).Err)
			} else {
				m.step(other, m.epoch, wake)
			}
			m.step(other, m.epoch, sleep) // repeat the step, to simulate a delayed duplicate
			require.Equal(t, 1, other.machine.Leases())
			m.now += 9000
			m.expire(other)
			require.Contains(t, other.keys(moving), "leased")
			m.now += 2000
			m.expire(other)
			require.NotContains(t, other.keys(moving), "leased")
		})
	}
}

// Load must skip the leases of a sleeping namespace, but load those of the namespaces before and after it.
func TestLoadSkipsTheLeasesOfASleepingNamespace(t *testing.T) {
	t.Parallel()
	s := levelled(t)
	m := &mover{t: t, from: s, epoch: 1, now: 100_000}
	for id := range int64(3) {
		require.NoError(t, m.do(s, grant(moving-1, 1+id, time.Hour)).Err)
		require.NoError(t, m.do(s, grant(moving, 1+id, time.Hour)).Err)
		require.NoError(t, m.do(s, grant(moving+1, 1+id, time.Hour)).Err)
	}
	m.step(s, 1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SLEEP, Sleep: 1})
	s.load()
	require.Equal(t, 6, s.machine.Leases())
}

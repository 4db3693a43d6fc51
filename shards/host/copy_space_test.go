package host

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCopiesLeaveTheDiskReserveFree(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		free := uint64(1200)
		e := &environment{copies: newCopySpace(Config{FreeBytes: func() (uint64, error) { return free, nil }, ReserveBytes: 400}, slog.New(slog.DiscardHandler))}
		copyAll := func(p copyPart) (received uint64) {
			for p.bytes, p.first = 10, true; e.copies.admits(p); p.first = false {
				free, received = free-10, received+10
			}
			return received
		}
		require.EqualValues(t, 400, copyAll(copyPart{shard: 2}), "the store needs as much again")
		require.True(t, e.CopyRefused())

		free += 400 // the copy is deleted
		require.Zero(t, copyAll(copyPart{shard: 2}))
		require.EqualValues(t, 550, copyAll(copyPart{shard: 2, voter: true}), "a voter may use a part of the reserve")
		free += 550
		<-time.After(copyRefusedFor + time.Second)
		require.False(t, e.CopyRefused())

		require.EqualValues(t, 400, copyAll(copyPart{shard: 2}))
		free += 10_000
		require.False(t, e.CopyRefused(), "an operator has freed space")
	})
}

func TestVoterCatchesUpOnlyWhileTheEntriesFit(t *testing.T) {
	t.Parallel()
	const reserve, message = 512 << 20, 64 << 20
	free := uint64(1 << 30)
	cfg := Config{FreeBytes: func() (uint64, error) { return free, nil }, ReserveBytes: reserve}
	s := &shard{id: 2, env: &environment{copies: newCopySpace(cfg, slog.New(slog.DiscardHandler))}}
	s.voter.known.Store(true)
	for s.admitsEntries(message) {
		free -= 2 * message // the log and the store
		require.GreaterOrEqual(t, free, uint64(reserve/voterReservePart))
	}
	require.Less(t, free, uint64(reserve))
	require.True(t, s.admitsEntries(1000), "renewals and compactions continue")

	free = reserve
	require.True(t, s.admitsEntries(message))
}

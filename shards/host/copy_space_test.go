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

package intercept

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// ledger is a fake store for the last-use times of API keys. It records each write, or fails the write if its down field is set.
type ledger struct {
	writes [][]string
	down   error
}

func (l *ledger) NoteKeyUses(_ context.Context, ids []string, _ time.Time) error {
	if l.down != nil {
		return l.down
	}
	l.writes = append(l.writes, ids)
	return nil
}

// TestAPIKeyUseIsRecordedPeriodically checks that a key's use is recorded once a minute, or less often on a node with many
// keys, and that failed writes are retried.
func TestAPIKeyUseIsRecordedPeriodically(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		kept := &ledger{}
		uses := NewKeyUses(kept, time.Now, slog.New(slog.DiscardHandler))
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- uses.Run(ctx) }()
		pass := func(d time.Duration) {
			<-time.After(d)
			synctest.Wait()
		}
		for range 100 {
			uses.note("a")
		}
		uses.note("b")
		pass(6 * time.Second)
		require.Equal(t, [][]string{{"a", "b"}}, kept.writes)
		pass(40 * time.Second)
		uses.note("a")
		pass(6 * time.Second)
		require.Len(t, kept.writes, 1)
		pass(time.Minute)
		kept.down = errors.New("the ledger cannot be written")
		uses.note("a")
		pass(6 * time.Second)
		kept.down = nil
		uses.note("a")
		pass(6 * time.Second)
		require.Equal(t, []string{"a"}, kept.writes[1])

		kept.writes = nil
		for i := range keyUsesWaiting + 10 {
			uses.note(fmt.Sprint(i))
		}
		pass(6 * time.Second)
		written := 0
		for _, ids := range kept.writes {
			require.LessOrEqual(t, len(ids), keyUsesOfWrite)
			written += len(ids)
		}
		require.Equal(t, keyUsesWaiting, written)
		uses.note(fmt.Sprint(keyUsesWaiting + 1))
		pass(6 * time.Second)
		require.Equal(t, []string{fmt.Sprint(keyUsesWaiting + 1)}, kept.writes[len(kept.writes)-1], "a key that was dropped from the full buffer is recorded at its next use")

		kept.writes = nil
		pass(9 * time.Minute)
		uses.note("0")
		pass(time.Minute)
		require.Empty(t, kept.writes, "a node with many keys records each less often")
		uses.note("0")
		pass(6 * time.Second)
		require.Equal(t, [][]string{{"0"}}, kept.writes)
		stop()
		require.NoError(t, <-ended)
	})
}

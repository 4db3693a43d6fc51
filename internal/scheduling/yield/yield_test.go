package yield

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestYieldingTakesAtMostHalfOfTheTime(t *testing.T) {
	t.Parallel()
	for each, want := range map[time.Duration]time.Duration{100 * time.Microsecond: time.Second, 5 * time.Millisecond: 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var budget Budget
			var yielded time.Duration
			for range 10_000 {
				<-time.After(time.Millisecond) // simulate a millisecond of work
				budget.Spend(func() {
					<-time.After(each)
					yielded += each
				})
			}
			require.InDelta(t, want, yielded, float64(Burst+each))
		})
	}
}

type sliceRecorder [][]byte

func (r *sliceRecorder) Write(slice []byte) (int, error) {
	*r = append(*r, slice)
	return len(slice), nil
}

func TestWriteSplitsLargeBlocks(t *testing.T) {
	t.Parallel()
	large := bytes.Repeat([]byte("abc"), SliceBytes/2)
	var got sliceRecorder
	require.NoError(t, Write(&got, large, nil, []byte("end")))
	require.Equal(t, sliceRecorder{large[:SliceBytes], large[SliceBytes:], []byte("end")}, got)

	reader, writer := io.Pipe()
	require.NoError(t, reader.Close())
	require.ErrorIs(t, Write(writer, large), io.ErrClosedPipe)
}

package backup

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/scheduling/yield"
)

func TestCompressionRoundTripsForPartSizesAroundBlockBoundaries(t *testing.T) {
	t.Parallel()
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	require.NoError(t, err)
	decoder, err := newDecoder()
	require.NoError(t, err)
	defer decoder.Close()
	const block = yield.SliceBytes
	random := rand.NewChaCha8([32]byte{})
	var s series // reused, as it is for the parts of a backup
	for _, size := range []int{1, block, 5*block + 1, block - 1, 2 * block, block + 1, 255} {
		want := make([]byte, size)
		_, _ = random.Read(want)
		s.size = 0
		for rows := range slices.Chunk(want, 50_000) {
			s.add(rows)
		}
		compressed, err := s.compress(encoder)
		require.NoError(t, err)
		got, err := decoder.DecodeAll(compressed, nil)
		require.NoError(t, err)
		require.True(t, bytes.Equal(want, got), "%d bytes", size)
	}
}

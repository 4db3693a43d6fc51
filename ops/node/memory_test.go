package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
)

func TestBuffersShrinkOnSmallNodes(t *testing.T) {
	t.Parallel()
	for memory, want := range map[int64][2]int{
		64 << 20: {128 << 20, 32 << 20},
		1 << 30:  {256 << 20, 32 << 20},
		3 << 30:  {768 << 20, 48 << 20},
		64 << 30: {1 << 30, 64 << 20},
	} {
		cfg := Config{MemoryBytes: memory}
		require.Equal(t, want, [2]int{cfg.buffer(unread.BytesMax), cfg.watchBuffers().TenantBytesMax}, "with %d bytes", memory)
	}
}

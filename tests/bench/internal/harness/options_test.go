package harness

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestByteSize(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]ByteSize{
		"0": 0, "12": 12, "12B": 12, "1KB": 1000, "1.5 MB": 1_500_000, "2GB": 2_000_000_000,
		"1KiB": 1 << 10, "3MiB": 3 << 20, "8GiB": 8 << 30,
	} {
		var size ByteSize
		require.NoError(t, size.Set(text), text)
		require.Equal(t, want, size, text)
	}
	var size ByteSize
	for _, text := range []string{"", "GB", "-1", "1TBx", "9999999999GB"} {
		require.Error(t, size.Set(text), text)
	}
}

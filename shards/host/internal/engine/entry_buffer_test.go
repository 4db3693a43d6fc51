package engine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEntryBufferIsLinked(t *testing.T) {
	t.Parallel()
	require.EqualValues(t, 4, entryBufferSize, "dragonboat did not initialize the linked variables")
}

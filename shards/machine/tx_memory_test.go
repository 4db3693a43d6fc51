package machine

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTxMemoryKeepsRowsIntactWhenItOutgrowsItsPreallocatedCapacity(t *testing.T) {
	t.Parallel()
	var m txMemory
	rows := make([]*heldRow, len(m.rows)+len(m.bytes)) // more than the preallocated rows and bytes can hold
	for i := range rows {
		rows[i] = m.row(heldRow{key: m.key('p', fmt.Append(nil, i)), stored: i})
	}
	for i, row := range rows {
		require.Equal(t, heldRow{key: fmt.Append(nil, "p", i), stored: i}, *row)
	}
}

func TestTxMemoryBuffersDoNotOverlap(t *testing.T) {
	t.Parallel()
	var m txMemory
	first := m.buffer(2)
	second := append(m.buffer(2), "ok"...)
	first = append(first, "too long"...)
	require.Equal(t, "too long", string(first))
	require.Equal(t, "ok", string(second))
}

func TestTxMemoryIsReusedAfterReset(t *testing.T) {
	t.Parallel()
	var m txMemory
	for range len(m.rows) + 1 {
		m.row(heldRow{value: m.buffer(len(m.bytes))})
	}
	m.reset()
	require.Zero(t, m.rows, "old rows must not keep their values in memory")
	require.Same(t, &m.rows[0], m.row(heldRow{}))
	require.Same(t, &m.bytes[0], &m.key('p', nil)[0])
}

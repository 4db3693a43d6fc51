package engine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The queue lengths are bound to dragonboat's private variables with go:linkname. They would be zero if that binding broke.
func TestRequestQueuesAreLinked(t *testing.T) {
	require.EqualValues(t, requestQueueLength, proposalQueueLength)
	require.EqualValues(t, requestQueueLength, readQueueLength)
}

package engine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A variable that is not linked to dragonboat stays zero.
func TestRequestQueuesAreLinked(t *testing.T) {
	require.EqualValues(t, requestQueueLength, proposalQueueLength)
	require.EqualValues(t, requestQueueLength, readQueueLength)
}

package node

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Errors from peers are always joined in the same order. A node logs the combined error whenever its text changes, so a random order would
// log it on every retry.
func TestPeerErrorsHaveAStableOrder(t *testing.T) {
	t.Parallel()
	n := newNode(Config{}.WithDefaults()).peers
	addresses := []string{"127.0.0.1:0", "127.0.0.2:0", "127.0.0.3:0", "127.0.0.4:0"} // nobody listens on port 0
	_, first := n.helloAll(t.Context(), addresses)
	require.Error(t, first)
	for range 10 {
		_, err := n.helloAll(t.Context(), addresses)
		require.EqualError(t, err, first.Error())
	}
}

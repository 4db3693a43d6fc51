package catalog

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A starting node reports neither that the system shard is unreachable, nor its first successful contact.
func TestReachabilityIsReportedOnlyAfterFirstContact(t *testing.T) {
	t.Parallel()
	for _, reached := range []time.Duration{0, time.Second} {
		tr := &freshness{}
		tr.init(time.Minute, time.Now)
		if reached > 0 {
			require.False(t, tr.failed(0), "it never was")
			require.True(t, tr.unreachable.Load())
		}
		require.False(t, tr.succeeded(reached, 1), "for the first time")
		require.True(t, tr.failed(2*time.Second))
		require.False(t, tr.failed(3*time.Second), "it is known")
		require.True(t, tr.succeeded(4*time.Second, 1))
	}
}

package shards

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestSlowOperationLogIsSharedFairlyAmongTenants(t *testing.T) {
	t.Parallel()
	slow := NewSlowLog(time.Second, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	require.False(t, slow.Counts(time.Second-1))
	require.True(t, slow.Counts(time.Second))
	tell := func(tenant tenancy.TenantID, second int64) (int, bool) { return slow.admit(tenant, second) }
	for i := range 100 {
		_, ok := tell("loud", 1)
		require.Equal(t, i < 3, ok)
	}
	leftOut, ok := tell("quiet", 1)
	require.True(t, ok)
	require.Equal(t, 97, leftOut, "the number of dropped lines is reported")
	lines := 4
	for _, tenant := range []tenancy.TenantID{"a", "b", "c", "d", "e", "f", "g", "h"} {
		if _, ok := tell(tenant, 1); ok {
			lines++
		}
	}
	require.Equal(t, 10, lines)
	leftOut, ok = tell("loud", 2)
	require.True(t, ok)
	require.Equal(t, 2, leftOut)

	require.Nil(t, NewSlowLog(0, nil, nil), "a threshold of 0 disables the log")
	require.False(t, (*SlowLog)(nil).Counts(time.Hour))
}

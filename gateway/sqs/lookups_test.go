package sqs

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestEachTenantHasItsOwnLookupAllowance(t *testing.T) {
	t.Parallel()
	allowances, now := newLookupAllowances(), time.Now()
	for _, tenant := range []tenancy.TenantRef{{ID: "noisy"}, {ID: "quiet"}} {
		require.True(t, allowances.of(tenant).AllowN(now, lookupsPerSecond))
		require.False(t, allowances.of(tenant).AllowN(now, 1))
	}
}

package watch

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestLargeGroupsOfEventsTakeTurnsWithinTheirTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var accounts Accounts
		shared := true
		accounts.Pace(1, func() bool { return shared })
		var streams sync.WaitGroup
		defer streams.Wait()
		var passed atomic.Int64
		deliver := func(tenant tenancy.TenantID, count, events int) int64 {
			before := passed.Load()
			for range count {
				s := &Stream{}
				require.NoError(t, s.joinAccounts(&accounts, Owner{Tenant: tenant}, 1<<30))
				streams.Go(func() {
					s.awaitBulkSlot(t.Context(), []Answer{{Events: make([]*Event, events)}})
					passed.Add(1)
				})
			}
			synctest.Wait()
			return passed.Load() - before
		}
		require.EqualValues(t, 1, deliver("busy", 5, bulkEventsMin))
		require.EqualValues(t, 5, deliver("busy", 5, bulkEventsMin-1), "small responses need no slot")
		require.EqualValues(t, 1, deliver("other", 1, bulkEventsMin), "each tenant has its own slots")
		shared = false
		require.EqualValues(t, 5, deliver("busy", 5, bulkEventsMin), "a tenant that is alone is not paced")

		began := time.Now()
		streams.Wait()
		require.Equal(t, 4*bulkHoldMax, time.Since(began), "stalled clients do not keep their slots")
	})
}

package host

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestBlockingQueriesOfDifferentTenantsAreServedRoundRobin(t *testing.T) {
	t.Parallel()
	line := &waitQueue{}
	for tenant, n := range map[tenancy.TenantID]int{"loud": 10_000, "quiet": 2, "other": 300} {
		for range n {
			line.add(&parked{Wait: &shards.Wait{Tenant: tenant}})
		}
	}
	counts := func(waits []*parked) map[tenancy.TenantID]int {
		counts := make(map[tenancy.TenantID]int)
		for _, one := range waits {
			counts[one.Tenant]++
		}
		return counts
	}
	first := counts(append(line.take(60), line.take(40)...))
	require.Equal(t, 2, first["quiet"])
	require.InDelta(t, first["loud"], first["other"], 2)
	line.add(&parked{Wait: &shards.Wait{Tenant: "late"}})
	require.Equal(t, 1, counts(line.take(3))["late"])
	seen := map[*parked]bool{}
	for !line.empty() {
		for _, one := range line.take(512) {
			if one.Tenant == "loud" {
				require.False(t, seen[one])
				seen[one] = true
			}
		}
	}
	require.Greater(t, len(seen), 9900)
	require.Empty(t, line.take(1))
	require.Nil(t, line.waits)
}

func TestBlockingQueriesPerTenantAreLimited(t *testing.T) {
	t.Parallel()
	room := newWaitBudget()
	taken := 0
	for ; room.take(2, "loud") == nil; taken++ {
	}
	require.Greater(t, taken, 100_000)
	require.NoError(t, room.take(2, "quiet"))
	require.ErrorAs(t, room.take(2, "loud"), new(*shards.BusyError))
	room.giveBack("loud")
	require.NoError(t, room.take(2, "loud"))
}

// If a blocking query is canceled, its response is normally passed to the oldest other query with the same request. However, that
// response may be out of date for a query that began later.
func TestResponseOfACanceledBlockingQueryIsNotPassedToANewerQuery(t *testing.T) {
	t.Parallel()
	w, now := newWaits(newWaitBudget(), nil, nil), time.Now()
	canceled := &parked{Wait: &shards.Wait{Since: now}, checked: true, left: true}
	newer := &parked{Wait: &shards.Wait{Since: now.Add(time.Second)}}
	w.parked[newer.signal] = &parkedQueue{first: newer, last: newer}
	require.Same(t, canceled, w.longest(canceled))

	newer.checked = true
	require.Same(t, newer, w.longest(canceled), "a wait that has been checked began before the response was computed")
}

func TestCanceledBlockingQueriesDoNotAccumulateWhileEvaluationIsSlow(t *testing.T) {
	t.Parallel()
	w := newWaits(newWaitBudget(), nil, nil)
	w.catchingUp = true
	pending := &parked{Wait: &shards.Wait{Tenant: "a"}, waits: w}
	require.NoError(t, w.park(2, pending))
	for range 1000 {
		one := &parked{Wait: &shards.Wait{Tenant: "a"}, waits: w}
		require.NoError(t, w.park(2, one))
		require.True(t, one.Cancel())
	}
	require.Less(t, len(w.arrived), 10)
	require.Same(t, pending, w.arrived[0])
}

package watch

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

// Each tenant's limit on buffered events shrinks as the node's total grows, so a tenant that arrives later can still buffer events.
func TestTenantsShareTheNodesEventBufferCapacity(t *testing.T) {
	t.Parallel()
	const most = 64 << 20
	for _, tenants := range []int{1, 4, 16, 100} {
		accounts := new(Accounts)
		owns := make([]*account, tenants)
		for i := range owns {
			own, err := accounts.open(tenancy.TenantID(fmt.Sprint(i)), 0)
			require.NoError(t, err)

			for own.bytes.Load() <= own.bytes.most(most) { // fill up to the limit, as a watch buffer does
				own.bytes.Add(100 << 10)
			}
			require.Positive(t, own.bytes.Load())
			owns[i] = own
		}

		if tenants == 1 {
			require.InDelta(t, most, owns[0].bytes.Load(), 200<<10, "a single tenant can use its full limit")
		}
		require.Less(t, accounts.WaitingBytes(), int64(capacityTenants*most))
		late, err := accounts.open("late", 0)
		require.NoError(t, err)
		require.Positive(t, late.bytes.most(most), "%d tenants", tenants)

		for _, own := range owns {
			own.bytes.Add(-own.bytes.Load())
		}
		require.Zero(t, accounts.WaitingBytes())
		require.Equal(t, int64(most), late.bytes.most(most))
	}
}

func TestTenantCanStillSendEventsWhenTheNodesBuffersAreFull(t *testing.T) {
	t.Parallel()
	accounts := new(Accounts)
	accounts.waiting.Store(capacityTenants * 100)
	accounts.sending.Store(capacityTenants * 100)
	own, err := accounts.open("t", 0)
	require.NoError(t, err)
	require.Negative(t, own.bytes.most(100), "the tenant cannot buffer events, so its watches must read from history")
	s := NewStream(StreamConfig{})
	defer s.Close()
	require.False(t, own.sending.full(s, 100), "a tenant with nothing in flight does not wait for other tenants")
	own.sending.add(1, 100)
	require.True(t, own.sending.full(s, 100))
	own.sending.add(-1, 100)
	require.Len(t, s.wake, 1, "the stream wakes when its own tenant's response has been sent")
	require.False(t, own.sending.full(s, 100))
}

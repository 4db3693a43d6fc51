package host

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestSignalsAreMerged(t *testing.T) {
	t.Parallel()
	var r raisedSignals
	for range 10_000 {
		r.add(machine.Signal{Namespace: 1, Name: "service"})
		r.add(machine.Signal{Namespace: 1, Name: "queue", Most: 2})
	}
	r.add(machine.Signal{Namespace: 2, Name: "queue", Most: 1})
	r.add(machine.Signal{Namespace: 2, Name: "queue"})
	r.add(machine.Signal{Namespace: 2, Name: "queue", Most: 1})
	require.Equal(t, []machine.Signal{{Namespace: 1, Name: "service"}, {Namespace: 1, Name: "queue", Most: 20_000}, {Namespace: 2, Name: "queue"}}, r.take())
}

// The checker holds the lock of the waits while it queues 100,000 of them.
func TestApplyingDoesNotWaitForTheChecker(t *testing.T) {
	t.Parallel()
	w := newWaits(newWaitBudget(), nil, nil)
	w.count.Store(1)
	w.mu.Lock()
	w.signal([]machine.Signal{{Namespace: 1, Name: "service"}})
	require.Len(t, w.raised.take(), 1)
	w.mu.Unlock()
	w.close(nil)
}

func TestSkippedWaitsKeepTheirOrderAndLetOtherTenantsGoFirst(t *testing.T) {
	t.Parallel()
	w := newWaits(newWaitBudget(), nil, nil)
	var noisy []*parked
	for range checksMax + 1 {
		noisy = append(noisy, &parked{Wait: &shards.Wait{Tenant: "noisy"}, due: true})
		w.signalled.add(noisy[len(noisy)-1])
	}
	due, from := w.take()
	quiet := &parked{Wait: &shards.Wait{Tenant: "quiet"}, due: true}
	w.signalled.add(quiet)
	w.putBack(from, map[tenancy.TenantID][]*parked{"noisy": due[3:]})

	due, _ = w.take()
	require.Same(t, noisy[3], due[0])
	require.True(t, slices.Contains(due, quiet))
	require.Len(t, due, checksMax-1)
}

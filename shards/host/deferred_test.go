package host_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// submitRewrites submits two kinds of put in alternation, and returns their results in order. One kind writes an existing 1 MiB value
// again, and the other is small.
func submitRewrites(t *testing.T, calls int, rate uint64) (*node, []machine.Result) {
	t.Helper()
	n := newNode(t, host.Config{ProposeTimeout: waitMax, EntryCommandsMax: 40})
	n.host.SetLevel(machine.Level)
	n.put(10, "large", strings.Repeat("v", 1<<20))
	require.Eventually(t, func() bool {
		raised, err := n.accounts()
		return err == nil && raised
	}, waitMax, time.Millisecond)

	// Block the apply goroutine, so that all calls are queued before the cost of any is known.
	blocked, queued := make(chan struct{}), make(chan struct{})
	small, rewrite := putCommand(10, "small", ""), putCommand(10, "large", "")
	rewrite.GetPut().IgnoreValue = true
	require.NoError(t, n.host.Submit(dataShard, &shards.Call{Tenant: "tenant", Command: encode(t, small), Done: func(machine.Result) {
		close(blocked)
		<-queued
	}}))
	<-blocked
	for range 3 { // keep the shard's other proposing goroutines busy
		entries := n.metric("flotilla_shard_proposed_entries_total").GetCounter().GetValue()
		require.NoError(t, n.host.Submit(dataShard, &shards.Call{Tenant: "tenant", Command: encode(t, small), Done: func(machine.Result) {}}))
		require.Eventually(t, func() bool {
			return n.metric("flotilla_shard_proposed_entries_total").GetCounter().GetValue() > entries
		}, waitMax, time.Millisecond)
	}
	results := make([]machine.Result, calls)
	var done sync.WaitGroup
	for i := range calls {
		call := &shards.Call{Tenant: "tenant", Command: encode(t, small), Done: func(r machine.Result) {
			results[i] = r
			done.Done()
		}}
		if i%2 == 0 {
			call.Command, call.RewriteRate = encode(t, rewrite), rate
		}
		done.Add(1)
		require.NoError(t, n.host.Submit(dataShard, call))
	}
	close(queued)
	done.Wait()
	return n, results
}

func TestCallsDeferredToALaterEntryAreAppliedOnceAndInOrder(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n, results := submitRewrites(t, 100, 0)
		first, _ := results[0].Response.(*flotillav1.PutResponse)
		for i, r := range results {
			require.NoError(t, r.Err)
			put, _ := r.Response.(*flotillav1.PutResponse)
			require.Equal(t, first.GetRevision()+uint64(i), put.GetRevision())
		}
		require.Positive(t, n.metric("flotilla_shard_deferred_commands_total").GetCounter().GetValue())
	})
}

func TestPutsThatRewriteStoredValuesAreRejectedAboveTheByteRateLimit(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		_, results := submitRewrites(t, 100, 1000)
		require.Equal(t, 1<<20, results[0].RewrittenBytes)
		require.ErrorAs(t, results[98].Err, new(*tenancy.QuotaError))
		require.NoError(t, results[99].Err, "other writes continue")
	})
}

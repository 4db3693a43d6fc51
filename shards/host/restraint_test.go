package host_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestDeletionsOfARestrainedTenantAreSlowedByWhatTheyWrite(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n := newNode(t, host.Config{})
		propose := func(c *internalv1.Command) error {
			c.NamespaceId, c.Epoch = 10, 1
			_, err := n.host.Propose(t.Context(), dataShard, "tenant", c)
			return err
		}
		remove := func(start, end string) error {
			return propose(&internalv1.Command{Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{
				Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Start: []byte(start), End: []byte(end)}},
			}}})
		}
		require.NoError(t, propose(&internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}}}))
		for i := range 22 {
			txn := &flotillav1.TxnRequest{}
			for j := range 100 {
				put := &flotillav1.PutRequest{Key: fmt.Appendf(nil, "%02d%3998d", i, j)}
				txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: put}})
			}
			require.NoError(t, propose(&internalv1.Command{Operation: &internalv1.Command_Txn{Txn: txn}}))
		}
		n.host.SetRestraints(host.Restraints{"tenant": {dataShard: {Slowed: &internalv1.ReachedLimit{Limit: tenancy.LimitDiskShare}}}})

		var over *tenancy.QuotaError
		require.ErrorAs(t, propose(putCommand(10, "k", "")), &over)
		require.NoError(t, remove("00", "10"))
		require.NoError(t, remove("10", "22"), "the burst is not used up yet")
		require.ErrorAs(t, remove("a", "b"), &over)
		require.Positive(t, over.RetryAfter)
		unlock := &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte("lock")}}
		require.NoError(t, propose(&internalv1.Command{Operation: &internalv1.Command_Delete{Delete: unlock}}), "single keys have their own allowance")
		require.NoError(t, propose(&internalv1.Command{Operation: &internalv1.Command_Compact{Compact: &flotillav1.CompactRequest{Revision: 20}}}))
		<-time.After(over.RetryAfter)
		require.NoError(t, remove("a", "b"))
	})
}

package host_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Moving a namespace to another shard also copies the responses that are stored to deduplicate retries. In this test, new responses are
// stored three times as fast as they are copied. Write throttling must let the copy catch up, even though another tenant keeps the
// shard's log growing.
func TestMovingANamespaceCatchesUpOnCopyingItsStoredResponses(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const moving, other = 10, 11
		n := newNode(t, host.Config{})
		n.host.SetLevel(machine.Level)
		n.put(moving, "large", strings.Repeat("v", 3000))
		require.Eventually(t, func() bool {
			raised, err := n.accounts()
			return err == nil && raised
		}, waitMax, time.Millisecond)

		ticker, writes := time.NewTicker(25*time.Millisecond), 0
		defer ticker.Stop()
		writeForASecond := func() {
			for range 40 {
				<-ticker.C
				writes++
				txn := &flotillav1.TxnRequest{RequestId: fmt.Sprint(writes), Success: []*flotillav1.TxnOperation{
					{Operation: &flotillav1.TxnOperation_Put{Put: &flotillav1.PutRequest{Key: []byte("small")}}},
					{Operation: &flotillav1.TxnOperation_Get{Get: &flotillav1.GetRequest{Key: []byte("large")}}},
				}}
				command := encode(t, &internalv1.Command{NamespaceId: moving, Epoch: 1, Operation: &internalv1.Command_Txn{Txn: txn}})
				if err := n.host.Submit(dataShard, &shards.Call{Tenant: "moving", Command: command, Done: func(machine.Result) {}}); err != nil {
					require.ErrorAs(t, err, new(*shards.BusyError))
				}
				n.put(other, "key", "")
			}
		}
		for range 20 {
			writeForASecond()
		}

		_, err := n.host.Propose(t.Context(), dataShard, tenancy.SystemTenant, &internalv1.Command{
			NamespaceId: moving, Epoch: 1,
			Operation: &internalv1.Command_MoveNamespace{MoveNamespace: &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW}},
		})
		require.NoError(t, err)
		export := &internalv1.ExportNamespace{BytesMax: 40 << 10}
		for second := range 200 {
			query := shards.Query{Namespace: moving, Request: export}
			response, err := shards.Ask(t.Context(), n.host, dataShard, tenancy.SystemTenant, shards.Linearizable, query)
			require.NoError(t, err)
			part, ok := response.(*internalv1.ExportNamespaceResponse)
			require.True(t, ok)
			if !part.GetMore() {
				t.Logf("the copy caught up after %d s", second)
				return
			}
			export.From = part.GetTo()
			writeForASecond()
		}
		t.Fatal("the copy does not catch up")
	})
}

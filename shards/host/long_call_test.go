package host_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

func TestLongQueueReadsWaitForAConcurrencySlot(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{LongReadsMax: 2})
	send := &flotillav1.SendMessagesRequest{}
	for group := range 100 {
		send.Messages = append(send.Messages, &flotillav1.NewMessage{Group: fmt.Sprint("g", group)})
	}
	for queue := range 10 {
		send.Queue = fmt.Sprint("q", queue)
		n.call(send)
	}
	ask := func(call *internalv1.Call) error {
		_, err := shards.Ask(t.Context(), n.host, dataShard, "a", shards.Linearizable, shards.Query{Namespace: 10, Request: call})
		return err
	}
	end, ok := n.host.HoldTurn("a")
	require.True(t, ok)
	list, listed := callOf(t, &flotillav1.ListQueuesRequest{}), make(chan error, 1)
	go func() { listed <- ask(list) }()
	require.Eventually(t, func() bool { return n.host.LongReadsWaiting()+len(listed) == 1 }, waitMax, time.Millisecond)
	require.Empty(t, listed, "the list ran without a slot")
	require.NoError(t, ask(callOf(t, &flotillav1.GetQueueRequest{Queue: "q0"})), "a lookup does not wait")
	end()
	require.NoError(t, <-listed)
}

// A node limits the number of concurrent long reads. A read that needs much CPU time counts as long, even if it visits few rows and
// returns little data.
func TestExpensiveReadsOfFewRowsWaitForAConcurrencySlot(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{LongReadsMax: 2})
	_, err := n.host.Propose(t.Context(), dataShard, "tenant", &internalv1.Command{NamespaceId: 10, Epoch: 1, Operation: &internalv1.Command_GrantLease{
		GrantLease: &internalv1.GrantLease{Request: &flotillav1.GrantLeaseRequest{Id: 1, Ttl: durationpb.New(time.Hour)}, LeasesMax: 1},
	}})
	require.NoError(t, err)
	for name, lines := range map[string]int{"short": 100, "long": 5000} {
		n.call(&flotillav1.PublishConfigRequest{Name: name, Body: bytes.Repeat([]byte("line\n"), lines)})
	}
	for i := range 50 {
		n.call(&flotillav1.SetWorkGroupRequest{Name: fmt.Sprint("g", i), Settings: &flotillav1.WorkGroupSettings{Partitions: 4096}})
		n.call(&flotillav1.RegisterInstanceRequest{Lease: 1, Instance: &flotillav1.Instance{
			Service: "s", Id: fmt.Sprint("i", i), Address: "host", Port: 80, Metadata: map[string]string{"large": strings.Repeat("x", 3500)},
		}})
	}
	ask := func(call *internalv1.Call) error {
		_, err := shards.Ask(t.Context(), n.host, dataShard, "a", shards.Linearizable, shards.Query{Namespace: 10, Request: call})
		return err
	}
	for _, long := range []proto.Message{
		&flotillav1.DiffConfigRequest{Name: "long"}, &flotillav1.ListWorkGroupsRequest{}, &flotillav1.ResolveServiceRequest{Service: "s", Zone: "none"},
	} {
		end, ok := n.host.HoldTurn("a")
		require.True(t, ok)
		call, done := callOf(t, long), make(chan error, 1)
		go func() { done <- ask(call) }()
		require.Eventually(t, func() bool { return n.host.LongReadsWaiting()+len(done) == 1 }, waitMax, time.Millisecond)
		require.Empty(t, done, "%T ran without a slot", long)
		require.NoError(t, ask(callOf(t, &flotillav1.DiffConfigRequest{Name: "short"})), "a short diff does not wait")
		require.NoError(t, ask(callOf(t, &flotillav1.ResolveServiceRequest{Service: "s"})), "a lookup does not wait")
		end()
		require.NoError(t, <-done)
	}
}

// One goroutine evaluates the blocking queries of all tenants on a shard, so that goroutine must not run long reads. If a query visits
// many rows, the goroutine returns no result, and the caller must run the query itself.
func TestExpensiveBlockingQueriesAreRunByTheirCallers(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	_, err := n.host.Propose(t.Context(), dataShard, "tenant", &internalv1.Command{NamespaceId: 10, Epoch: 1, Operation: &internalv1.Command_GrantLease{
		GrantLease: &internalv1.GrantLease{Request: &flotillav1.GrantLeaseRequest{Id: 1, Ttl: durationpb.New(time.Hour)}, LeasesMax: 1},
	}})
	require.NoError(t, err)
	resolve := func(from, to int) *internalv1.CallAnswer {
		for i := from; i < to; i++ {
			n.call(&flotillav1.RegisterInstanceRequest{Lease: 1, Instance: &flotillav1.Instance{Service: "s", Id: fmt.Sprint("i", i), Address: "host", Port: 80}})
		}
		answered := make(chan *internalv1.CallAnswer, 1)
		require.NoError(t, n.host.Await(dataShard, &shards.Wait{
			Tenant: "tenant", Namespace: 10, Call: callOf(t, &flotillav1.ResolveServiceRequest{Service: "s", Zone: "none"}),
			Done: func(answer *internalv1.CallAnswer, _ error) { answered <- answer },
		}))
		return <-answered
	}
	require.EqualValues(t, 501, resolve(0, 500).GetRowsVisited(), "the service and its instances are billed")
	require.True(t, resolve(500, 1100).GetWithheld())
}

package determinism

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// burstSize is the number of items in a burst. It is large enough that background processing takes several steps.
	burstSize  = 2000
	burstQueue = "burst"
)

// bursts lists functions that each create more background work than one log entry can process. Each returns the number of messages that
// should be ready for delivery once that work is done.
var bursts = []func(client) uint64{delayedBurst, purgeBurst, leaseBurst, attachmentBurst, retentionBurst, groupBurst, keyBurst, largeBurst}

// burst calls its first callback (prepare) to create a large amount of background work in a new namespace, while other namespaces get
// random traffic. Once that work has begun, it calls the second callback (meanwhile). It then finishes the work, and checks how many
// messages are ready for delivery.
func (g *generator) burst(prepare func(client) uint64, meanwhile func(*generator, *namespace)) {
	c := client{generator: g, ns: g.newNamespace()}
	g.steady = true
	ready := prepare(c)
	g.advance(2 * time.Hour)
	g.expire(&internalv1.ExpireLeases{LeasesMax: pick[uint32](g, 20, 1000), KeysMax: 10_000})
	meanwhile(g, c.ns)
	g.advance(2 * time.Hour) // advance again, because the workflow may have renewed leases
	g.drain()
	if c.state().Revision != 0 { // the workflow has not deleted the namespace
		require.Equal(g.t, ready, c.queue().GetReady())
	}
	g.drop(c.ns, c.ns.epoch+1, false)
	g.steady = false
}

func undisturbed(*generator, *namespace) {}

// drain finishes the background work that is due.
func (g *generator) drain() {
	g.untilDone(func(rows uint32) bool {
		g.advance(10 * time.Millisecond)
		more := g.expire(&internalv1.ExpireLeases{LeasesMax: rows, KeysMax: 10_000}).GetMore()
		return more || g.node.replica.NextExpiry() <= g.header.ClockMS+10
	})
	g.untilDone(func(rows uint32) bool {
		return as[*internalv1.PurgeSliceResponse](g.do(shardCommand(&internalv1.PurgeSlice{EventsMax: rows}))).GetMore()
	})
}

func delayedBurst(c client) uint64 {
	due := timestamppb.New(c.now().Add(time.Hour))
	c.fill(func(i int) *flotillav1.NewMessage {
		if i%4 == 0 {
			return &flotillav1.NewMessage{Delay: seconds(3600)}
		}
		return &flotillav1.NewMessage{At: due}
	})
	require.EqualValues(c.t, burstSize, c.queue().GetDelayed())
	return burstSize
}

func purgeBurst(c client) uint64 {
	c.fill(func(i int) *flotillav1.NewMessage { return &flotillav1.NewMessage{Group: strconv.Itoa(i % 7)} })
	c.call(&flotillav1.PurgeQueueRequest{Queue: burstQueue, Remove: c.oneIn(2)})
	return 0
}

// leaseBurst attaches a key, a lock and many messages to a lease. It then either revokes the lease or leaves it to expire.
func leaseBurst(c client) uint64 {
	c.call(&flotillav1.GrantLeaseRequest{Id: 1, Ttl: seconds(3600)})
	c.call(&flotillav1.PutRequest{Key: []byte("k"), Lease: 1})
	c.call(&flotillav1.AcquireLockRequest{Name: "l", Lease: 1})
	c.fill(func(i int) *flotillav1.NewMessage { return &flotillav1.NewMessage{Group: strconv.Itoa(i % 3)} })
	for range burstSize / 100 {
		c.call(&flotillav1.ReceiveMessagesRequest{Queue: burstQueue, Limit: 100, Lease: 1, Visibility: seconds(12 * 3600)})
	}
	require.EqualValues(c.t, burstSize, c.queue().GetInFlight())
	if c.oneIn(2) {
		c.call(&flotillav1.RevokeLeaseRequest{Id: 1})
	}
	return burstSize
}

// attachmentBurst revokes a lease that holds many keys, a message, a work group membership and a lock. Other leases are waiting to
// acquire that lock in shared mode.
func attachmentBurst(c client) uint64 {
	for lease := int64(1); lease <= 4; lease++ {
		c.call(&flotillav1.GrantLeaseRequest{Id: lease, Ttl: seconds(3 * 3600)})
		c.call(&flotillav1.AcquireLockRequest{Name: "l", Lease: lease, Shared: lease > 1, LineUp: true})
		c.call(&flotillav1.JoinWorkGroupRequest{Name: "g", Worker: fmt.Sprint(lease), Lease: lease, Partitions: 64})
	}
	c.call(&flotillav1.SendMessagesRequest{Queue: burstQueue, Messages: []*flotillav1.NewMessage{{}}})
	c.call(&flotillav1.ReceiveMessagesRequest{Queue: burstQueue, Limit: 1, Lease: 1, Visibility: seconds(12 * 3600)})
	c.putKeys(1)
	require.NoError(c.t, c.commit(must(c.admit(&flotillav1.RevokeLeaseRequest{Id: 1})))[0].Err)
	return 1
}

// retentionBurst lets messages and their deduplication IDs expire.
func retentionBurst(c client) uint64 {
	c.call(&flotillav1.SetQueueRequest{Queue: burstQueue, Settings: &flotillav1.QueueSettings{Retention: seconds(600)}})
	c.fill(func(i int) *flotillav1.NewMessage { return &flotillav1.NewMessage{DedupId: strconv.Itoa(i)} })
	return 0
}

// groupBurst changes the per-group in-flight limit of a queue that has many message groups.
func groupBurst(c client) uint64 {
	c.fill(func(i int) *flotillav1.NewMessage { return &flotillav1.NewMessage{Group: strconv.Itoa(i % 600)} })
	c.call(&flotillav1.SetQueueRequest{Queue: burstQueue, Settings: &flotillav1.QueueSettings{GroupInFlightMax: 1}})
	return burstSize
}

// keyBurst deletes many keys in one revision, and then compacts the history up to that revision. It scans the keys before and after the
// deletion.
func keyBurst(c client) uint64 {
	c.putKeys(0)
	keys := &flotillav1.KeyRange{Prefix: []byte("k")}
	scan := &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{
		operation(&flotillav1.RangeRequest{Keys: keys, CountOnly: true}), operation(&flotillav1.PutRequest{Key: []byte("scanned")}),
	}}
	c.flood(20, scan)
	deleted := c.call(&flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Range{Range: keys}})
	require.EqualValues(c.t, burstSize, as[*flotillav1.DeleteResponse](deleted).GetDeleted())
	c.flood(20, scan)
	c.call(&flotillav1.CompactRequest{Revision: uint64(c.state().Revision)})
	return 0
}

// largeBurst generates small commands and timers that rewrite large values.
func largeBurst(c client) uint64 {
	const messages = 20
	value := bytes.Repeat([]byte("v"), 250_000)
	c.call(&flotillav1.PutRequest{Key: []byte("k"), Value: value})
	for range messages / 4 {
		c.call(&flotillav1.SendMessagesRequest{Queue: burstQueue, Messages: slices.Repeat([]*flotillav1.NewMessage{{Body: value, Delay: seconds(3600)}}, 4)})
	}
	c.flood(40, &flotillav1.PutRequest{Key: []byte("k"), IgnoreValue: true})
	c.call(&flotillav1.CompactRequest{Revision: uint64(c.state().Revision)})
	return messages
}

// upgradeLegacyQueue creates a queue while the shard is at feature level 8, and then upgrades the shard to the given level. This covers
// the timers that exist only for queues created by older versions.
func (g *generator) upgradeLegacyQueue(level uint32) {
	c := client{generator: g, ns: g.newNamespace()}
	messages := &flotillav1.SendMessagesRequest{Queue: burstQueue, Messages: []*flotillav1.NewMessage{{}, {Delay: seconds(1)}}}
	g.raise(8)
	g.commit(must(c.admit(messages)), must(c.admit(&flotillav1.ReceiveMessagesRequest{Queue: burstQueue, Limit: 1})))
	var timers []command // too many to index in one step, and due at different times
	for i := range 600 {
		at := &flotillav1.Schedule_At{At: timestamppb.New(c.now().Add(time.Second + time.Duration(i)*time.Millisecond))}
		timers = append(timers, must(c.admit(&flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{Name: strconv.Itoa(i), Queue: "q", When: at}})))
	}
	g.commit(timers...)
	g.raise(level)
	g.commit(must(c.admit(messages)))
	g.advance(5 * time.Second)
	g.drain()
}

// fireRareTimers sets and fires the kinds of timer that random commands rarely trigger, so that full coverage takes fewer entries.
func (g *generator) fireRareTimers() {
	c := client{generator: g, ns: g.newNamespace()}
	g.steady = true
	for _, lease := range []int64{1, 2} {
		c.call(&flotillav1.GrantLeaseRequest{Id: lease, Ttl: seconds(3600)})
		c.call(&flotillav1.AcquireLockRequest{Name: "l", Lease: lease, Wait: seconds(60)})
	}
	c.call(&flotillav1.SetQueueRequest{Queue: burstQueue, Settings: &flotillav1.QueueSettings{Fifo: true}})
	c.call(&flotillav1.SendMessagesRequest{Queue: burstQueue, Messages: []*flotillav1.NewMessage{{Group: "x"}}})
	c.call(&flotillav1.ReceiveMessagesRequest{Queue: burstQueue, Limit: 1})
	c.call(&flotillav1.NackMessagesRequest{Queue: burstQueue, Receipts: c.receipts(burstQueue), Delay: seconds(60)})
	c.call(&flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{Name: "s", Queue: "q", When: &flotillav1.Schedule_Cron{Cron: "0 * * * *"}}})
	g.header.TimeMS -= uint64(3 * time.Hour.Milliseconds())
	g.expire(&internalv1.ExpireLeases{})
	g.advance(10 * time.Minute)
	g.drain()
	g.burst(attachmentBurst, func(g *generator, _ *namespace) { g.drain() })
	g.fillBacklogs()
}

func (c client) call(req proto.Message) proto.Message { return c.do(must(c.admit(req))) }

// flood adds one log entry that contains the given number of copies of a request, followed by random commands.
func (c client) flood(count int, req proto.Message) {
	results := c.commit(append(slices.Repeat([]command{must(c.admit(req))}, count), c.commands(8)...)...)
	require.NoError(c.t, results[0].Err)
	if rejected, _ := refusal.Of(results[count-1].Err); rejected.Reason == flotillav1.Reason_REASON_SHARD_BUSY {
		c.covered["deferred"]++
	}
}

func (c client) putKeys(lease int64) {
	for i := range burstSize / 100 {
		req := &flotillav1.TxnRequest{}
		for j := range 100 {
			req.Success = append(req.Success, operation(&flotillav1.PutRequest{Key: fmt.Appendf(nil, "k%02d/%02d", j, i), Lease: lease}))
		}
		c.call(req)
	}
}

func (c client) fill(message func(i int) *flotillav1.NewMessage) {
	var all []*flotillav1.NewMessage
	for i := range burstSize {
		all = append(all, message(i))
	}
	for batch := range slices.Chunk(all, 1000) {
		c.call(&flotillav1.SendMessagesRequest{Queue: burstQueue, Messages: batch})
	}
	require.EqualValues(c.t, burstSize, c.queue().GetReady()+c.queue().GetDelayed())
}

func (c client) queue() *flotillav1.Queue {
	return as[*flotillav1.GetQueueResponse](c.read(&flotillav1.GetQueueRequest{Queue: burstQueue})).GetQueue()
}

func operation(req proto.Message) *flotillav1.TxnOperation {
	op := &flotillav1.TxnOperation{}
	mvcc.Choose(op, req)
	return op
}

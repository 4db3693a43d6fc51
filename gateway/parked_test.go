package gateway_test

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/shardstest"
)

// parking is a server that reports when a wait reaches its shard, and that can hold back the responses of parked receives.
type parking struct {
	*served
	arrived chan *shards.Wait
	held    sync.RWMutex
	buffer  *unread.Answers // counts the calls that wait
}

type parkingHost struct {
	*host.Host
	of *parking
}

func (h parkingHost) Await(shard shards.ShardID, wait *shards.Wait) error {
	done := wait.Done
	wait.Done = func(response *internalv1.CallAnswer, err error) {
		go func() {
			h.of.held.RLock()
			defer h.of.held.RUnlock()
			done(response, err)
		}()
	}
	defer func() { h.of.arrived <- wait }()
	return h.Host.Await(shard, wait)
}

func serveParking(t *testing.T) *parking {
	t.Helper()
	p := &parking{arrived: make(chan *shards.Wait, 100), buffer: unread.New(unread.BytesMax)}
	p.served = serveThrough(t, gateway.Config{Unread: p.buffer}, func(h *host.Host) route.Local { return parkingHost{h, p} })
	shardstest.RaiseLevel(t, p.host, 2)
	return p
}

func (p *parking) sendMessage(m *flotillav1.NewMessage) {
	p.t.Helper()
	_, err := p.queues().SendMessages(p.t.Context(), &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{m}})
	require.NoError(p.t, err)
}

func (p *parking) queue() *flotillav1.Queue {
	p.t.Helper()
	response, err := p.queues().GetQueue(p.t.Context(), &flotillav1.GetQueueRequest{Queue: "q"})
	require.NoError(p.t, err)
	return response.GetQueue()
}

// deliverUnseen sends a message to a parked receive, whose response is held back until the returned function is called.
func (p *parking) deliverUnseen() (release func()) {
	p.t.Helper()
	require.NotNil(p.t, (<-p.arrived).Parked)
	p.held.Lock()
	p.sendMessage(&flotillav1.NewMessage{Body: []byte("hello")})
	require.Eventually(p.t, func() bool { return p.queue().GetInFlight() == 1 }, waitMax, time.Millisecond)
	return p.held.Unlock
}

// requireReturned checks that the message is back, and that its delivery has not counted.
func (p *parking) requireReturned() {
	p.t.Helper()
	require.Eventually(p.t, func() bool { return p.queue().GetReady() == 1 }, waitMax, time.Millisecond)
	response, err := p.queues().ReceiveMessages(p.t.Context(), &flotillav1.ReceiveMessagesRequest{Queue: "q"})
	require.NoError(p.t, err)
	require.EqualValues(p.t, 1, response.GetMessages()[0].GetDeliveries())
}

func parkedReceive(id string) *flotillav1.ReceiveMessagesRequest {
	return &flotillav1.ReceiveMessagesRequest{Queue: "q", RequestId: id, Visibility: durationpb.New(time.Hour)}
}

// received returns the next result of a parked receive. It is nil if the caller must repeat the receive.
func (w *waiting) received() (id uint64, _ *flotillav1.ReceiveMessagesResponse) {
	w.t.Helper()
	message, err := w.Receive()
	require.NoError(w.t, err)
	require.Len(w.t, message.GetResults(), 1)
	result, response := message.GetResults()[0], &flotillav1.ReceiveMessagesResponse{}
	if result.GetLarge() {
		return result.GetId(), nil
	}
	require.NoError(w.t, result.GetAnswer().UnmarshalTo(response), result.GetError())
	return result.GetId(), response
}

func TestSendDeliversToTheOldestParkedReceive(t *testing.T) {
	t.Parallel()
	p := serveParking(t)
	stream := p.await()
	for i, id := range []string{"first", "second"} {
		stream.ask(uint64(i), parkedReceive(id))
		<-p.arrived
	}
	for i, body := range []string{"a", "b"} {
		p.sendMessage(&flotillav1.NewMessage{Body: []byte(body)})
		id, response := stream.received()
		require.EqualValues(t, i, id)
		require.Equal(t, body, string(response.GetMessages()[0].GetBody()))
	}
	repeated, err := p.queues().ReceiveMessages(t.Context(), parkedReceive("first"))
	require.NoError(t, err)
	require.Equal(t, "a", string(repeated.GetMessages()[0].GetBody()), "a lost response can be fetched again")
}

func TestLongPollNeedsNoFurtherCommandAfterASend(t *testing.T) {
	t.Parallel()
	p := serveParking(t)
	status := p.request(t.Context(), p.key, http.MethodPost, "/v1/queues/q/receive?wait=60s", nil)
	release := p.deliverUnseen()
	release()
	require.Equal(t, http.StatusOK, <-status)
	require.EqualValues(t, 1, p.queue().GetCounts().GetDelivered())
}

func TestParkedReceiveKeepsWaitingIfItFindsNothing(t *testing.T) {
	t.Parallel()
	p := serveParking(t)
	stream := p.await()
	stream.ask(1, parkedReceive("r"))
	<-p.arrived
	p.sendMessage(&flotillav1.NewMessage{Delay: durationpb.New(time.Hour)})
	require.Nil(t, (<-p.arrived).Parked, "further sends cost no commands")
	stream.sign()
	p.sendMessage(&flotillav1.NewMessage{})
	_, response := stream.received()
	require.NotNil(t, response)
	require.Empty(t, response.GetMessages())
	require.EqualValues(t, 1, p.queue().GetReady())
}

func TestLargeMessagesOnlyWakeAParkedReceive(t *testing.T) {
	t.Parallel()
	p := serveParking(t)
	status := p.request(t.Context(), p.key, http.MethodPost, "/v1/queues/q/receive?wait=60s", nil)
	<-p.arrived
	p.sendMessage(&flotillav1.NewMessage{Body: []byte(strings.Repeat("x", 100_000))})
	require.Equal(t, http.StatusOK, <-status)
}

func TestCanceledParkedReceiveReportsItsOutcome(t *testing.T) {
	t.Parallel()
	p := serveParking(t)
	stream := p.await()
	stream.ask(1, parkedReceive("in time"))
	<-p.arrived
	require.NoError(t, stream.Send(&flotillav1.AwaitRequest{CancelIds: []uint64{1}}))
	_, response := stream.received()
	require.NotNil(t, response)
	require.Empty(t, response.GetMessages())

	stream.ask(2, parkedReceive("too late"))
	release := p.deliverUnseen()
	require.NoError(t, stream.Send(&flotillav1.AwaitRequest{CancelIds: []uint64{2}}))
	_, response = stream.received()
	require.Nil(t, response, "the shard has not responded in time")
	release()
	p.requireReturned()
}

func TestLongPollThatIsCanceledTooLateReturnsItsMessages(t *testing.T) {
	t.Parallel()
	p := serveParking(t)
	ctx, cancel := context.WithCancel(t.Context())
	p.request(ctx, p.key, http.MethodPost, "/v1/queues/q/receive?wait=60s&visibility=1h", nil)
	release := p.deliverUnseen()
	cancel()
	require.Eventually(t, func() bool { return p.buffer.Bytes() == 0 }, waitMax, time.Millisecond)
	release()
	p.requireReturned()
}

func TestParkedReceiveOfARevokedKeyReturnsItsMessages(t *testing.T) {
	t.Parallel()
	p := serveParking(t)
	key := p.newKey()
	status := p.request(t.Context(), key, http.MethodPost, "/v1/queues/q/receive?wait=60s&visibility=1h", nil)
	release := p.deliverUnseen()
	p.revoke(key)
	require.Eventually(t, func() bool {
		return <-p.request(t.Context(), key, http.MethodGet, "/v1/kv/k", nil) == http.StatusUnauthorized
	}, waitMax, time.Millisecond)
	release()
	require.GreaterOrEqual(t, <-status, http.StatusUnauthorized)
	p.requireReturned()
}

// The client has lost its stream and repeated the receive, so its worker has the message when the server notices.
func TestMessagesAreNotTakenFromAClientThatHasRetried(t *testing.T) {
	t.Parallel()
	p := serveParking(t)
	p.sendMessage(&flotillav1.NewMessage{})
	var receipt string
	for range 2 {
		response, err := p.queues().ReceiveMessages(t.Context(), parkedReceive("r"))
		require.NoError(t, err)
		receipt = response.GetMessages()[0].GetReceipt()
	}
	undone, err := p.queues().NackMessages(t.Context(), &flotillav1.NackMessagesRequest{Queue: "q", Receipts: []string{receipt}, Untried: true, UnlessRetried: true})
	require.NoError(t, err)
	require.Equal(t, flotillav1.Reason_REASON_RECEIPT_STALE, undone.GetResults()[0].GetError().GetInfo().GetReason())
	require.EqualValues(t, 1, p.queue().GetInFlight())
}

func TestParkedReceiveRequiresARequestID(t *testing.T) {
	t.Parallel()
	stream := serveParking(t).await()
	stream.ask(1, parkedReceive(""))
	require.Equal(t, "1: INVALID_FIELD", stream.next())
}

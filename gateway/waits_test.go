package gateway_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// lockHolders holds a tenant's lock and lease clients.
type lockHolders struct {
	*served
	locks  flotillav1connect.LockServiceClient
	leases flotillav1connect.LeaseServiceClient
}

func (s *served) holders() lockHolders {
	return lockHolders{
		s, flotillav1connect.NewLockServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key))),
		flotillav1connect.NewLeaseServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key))),
	}
}

// join acquires a lock or joins its wait queue, with a new lease.
func (h lockHolders) join(name string) (token uint64) {
	h.t.Helper()
	lease, err := h.leases.GrantLease(h.t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(h.t, err)
	got, err := h.locks.AcquireLock(h.t.Context(), &flotillav1.AcquireLockRequest{Name: name, Lease: lease.GetId(), LineUp: true})
	require.NoError(h.t, err)
	return got.GetToken()
}

func (h lockHolders) release(name string, token uint64) {
	h.t.Helper()
	_, err := h.locks.ReleaseLock(h.t.Context(), &flotillav1.ReleaseLockRequest{Name: name, Token: token})
	require.NoError(h.t, err)
}

// waiting is the client side of an Await stream, on which a client waits for locks.
type waiting struct {
	*connect.BidiStreamForClientSimple[flotillav1.AwaitRequest, flotillav1.AwaitResponse]
	t *testing.T
}

func (s *served) await() *waiting {
	s.t.Helper()
	stream, err := flotillav1connect.NewWaitServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key))).Await(s.t.Context())
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _, _ = stream.CloseRequest(), stream.CloseResponse() })
	return &waiting{stream, s.t}
}

func waitOf(t *testing.T, id uint64, request proto.Message) *flotillav1.Wait {
	t.Helper()
	packed, err := anypb.New(request)
	require.NoError(t, err)
	return &flotillav1.Wait{Id: id, Request: packed}
}

func (w *waiting) ask(id uint64, request proto.Message) {
	w.t.Helper()
	require.NoError(w.t, w.Send(&flotillav1.AwaitRequest{Waits: []*flotillav1.Wait{waitOf(w.t, id, request)}}))
}

// next receives the next responses and formats them as text.
func (w *waiting) next() string {
	w.t.Helper()
	message, err := w.Receive()
	require.NoError(w.t, err)
	var told []string
	for _, r := range message.GetResults() {
		if r.GetError() != nil {
			told = append(told, fmt.Sprintf("%d: %s", r.GetId(), strings.TrimPrefix(r.GetError().GetInfo().GetReason().String(), "REASON_")))
			continue
		}
		answer, err := r.GetAnswer().UnmarshalNew()
		require.NoError(w.t, err)
		told = append(told, fmt.Sprintf("%d: %s", r.GetId(), answer.ProtoReflect().Descriptor().Name()))
	}
	return strings.Join(told, ", ")
}

// sign requests a heartbeat and waits for it. It fails the test if a result arrives first.
func (w *waiting) sign() {
	w.t.Helper()
	require.NoError(w.t, w.Send(&flotillav1.AwaitRequest{}))
	require.Empty(w.t, w.next())
}

func TestWaits(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{}).holders()
	holder, second, third := s.join("a"), s.join("a"), s.join("a")
	w := s.await()
	w.ask(1, &flotillav1.AwaitLockRequest{Name: "a", Token: second})
	w.ask(2, &flotillav1.AwaitLockRequest{Name: "a", Token: third})
	w.sign()
	w.ask(1, &flotillav1.AwaitLockRequest{Name: "a", Token: third})
	require.Equal(t, "1: INVALID_FIELD", w.next(), "the wait ID is already in use")
	s.release("a", holder)
	require.Equal(t, "1: AcquireLockResponse", w.next())

	require.NoError(t, w.Send(&flotillav1.AwaitRequest{CancelIds: []uint64{2, 2, 99}}))
	w.sign() // ensures that the cancellation is processed before the lock is released
	s.release("a", second)
	w.sign() // the cancelled wait gets no response
	w.ask(2, &flotillav1.AwaitLockRequest{Name: "a", Token: third})
	require.Equal(t, "2: AcquireLockResponse", w.next(), "the id is free again, and the lock held")

	for name, tt := range map[string]struct {
		request proto.Message
		want    string
	}{
		"no wait":          {&flotillav1.GetRequest{Key: []byte("k")}, "INVALID_FIELD"},
		"no request":       {&flotillav1.AcquireLockResponse{}, "INVALID_FIELD"},
		"a lock that ends": {&flotillav1.AwaitLockRequest{Name: "a", Token: holder}, "FENCING_TOKEN_STALE"},
		"no namespace":     {&flotillav1.AwaitLockRequest{Namespace: "none", Name: "a", Token: 1}, "NAMESPACE_NOT_FOUND"},
	} {
		w.ask(7, tt.request)
		require.Equal(t, "7: "+tt.want, w.next(), name)
	}
	for _, request := range []*anypb.Any{nil, {TypeUrl: "type.googleapis.com/flotilla.v1.Unheard"}} {
		require.NoError(t, w.Send(&flotillav1.AwaitRequest{Waits: []*flotillav1.Wait{{Id: 1, Request: request}}}))
		require.Equal(t, "1: INVALID_FIELD", w.next())
	}

	many := &flotillav1.AwaitRequest{}
	for i := range 1001 {
		many.Waits = append(many.Waits, waitOf(t, uint64(i), &flotillav1.AwaitLockRequest{Name: "a", Token: third}))
	}
	require.NoError(t, w.Send(many))
	_, err := w.Receive()
	require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err), "%v", err)
}

// If a client sends requests without reading the responses, the server stops reading from it and eventually closes the stream.
func TestAwaitStreamAppliesBackpressureIfResponsesAreUnread(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{StallMax: time.Second})
	w := s.await()
	message := &flotillav1.AwaitRequest{}
	for i := range 1000 {
		message.Waits = append(message.Waits, waitOf(t, uint64(i), &flotillav1.AwaitLockRequest{Namespace: strings.Repeat("n", 60), Name: "a", Token: 1}))
	}
	for range 10_000 {
		if err := w.Send(message); err != nil {
			return // the server has closed the stream
		}
	}
	require.Fail(t, "the server kept reading requests")
}

package peer_test

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/watch"
)

// listen starts a server on the fake clock's network. It returns the configuration of a pool that connects to it.
func listen(t *testing.T, serve func(net.Listener) error) peer.PoolConfig {
	t.Helper()
	listener, err := fakeclock.Listen(t.Context())
	require.NoError(t, err)
	go func() { _ = serve(listener) }()
	return peer.PoolConfig{
		Address: func(string) string { return listener.Addr().String() },
		Dial: func(ctx context.Context, _ *net.Dialer, address string) (net.Conn, error) {
			return fakeclock.Dial(ctx, "tcp", address)
		},
	}
}

// submitPut sends a put to a shard, and delivers its result to results.
func submitPut(t *testing.T, pool *peer.Pool, id shards.ShardID, results chan<- machine.Result) {
	t.Helper()
	encoded, err := proto.Marshal(command("a"))
	require.NoError(t, err)
	require.NoError(t, pool.Submit(there, id, &shards.Call{Tenant: "t", Command: encoded, Done: func(r machine.Result) { results <- r }}, ""))
}

// The pool detects a node that has frozen with its connections still open.
func TestFrozenNodeIsDetected(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		frozen := &frozenNode{}
		cfg := frozen.start(t)
		cfg.SilenceMax = 1500 * time.Millisecond
		pool := peer.NewPool(t.Context(), cfg)
		defer pool.Close()

		results := make(chan machine.Result, 1)
		submitPut(t, pool, shard, results)
		require.ErrorIs(t, result(t, results).Err, shards.ErrOutcomeUnknown)
		require.Positive(t, frozen.pings.Load(), "the node was pinged")

		var unreachable *shards.UnreachableError
		require.ErrorAs(t, pool.QueryBatch(t.Context(), there, shard, &shards.QueryBatch{Queries: []shards.Query{getQuery("a")}}), &unreachable)
	})
}

// During an election, a command may be sent to a second failed node. Once the new leader is known, it must not wait for SilenceMax.
func TestFrozenNodeIsDetectedSoonerIfOtherNodesLeadTheShardsOfItsCommands(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		cfg := new(frozenNode).start(t)
		// timeToFail sends one command to each shard. The arguments are the leaders of those shards.
		timeToFail := func(leaders ...string) time.Duration {
			cfg.Leader = func(id shards.ShardID) string { return leaders[id] }
			pool := peer.NewPool(t.Context(), cfg)
			defer pool.Close()
			began, results := time.Now(), make(chan machine.Result, len(leaders))
			for id := range leaders {
				submitPut(t, pool, shards.ShardID(id), results)
			}
			require.ErrorIs(t, result(t, results).Err, shards.ErrOutcomeUnknown)
			return time.Since(began)
		}
		early, late := timeToFail("other", "other"), []time.Duration{timeToFail("other", there), timeToFail("other", "")}
		if fakeclock.Active() {
			require.Equal(t, time.Second, early)
		}
		require.GreaterOrEqual(t, min(late[0], late[1]), 3*time.Second, "the node may still be the leader of one shard")
	})
}

// A former leader may hold a command until it has caught up. Closing its link would end the watches of all tenants on it.
func TestFormerLeaderThatRespondsToPingsKeepsItsLink(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("with a real clock, a busy machine can delay the response to a ping")
		}
		host := newHost()
		server := peer.NewServer(peer.ServerConfig{Local: host}, prometheus.NewRegistry())
		defer server.Stop(t.Context())
		cfg := listen(t, server.Serve)
		cfg.Leader = func(shards.ShardID) string { return "other" }
		pool := peer.NewPool(t.Context(), cfg)
		defer pool.Close()
		results := make(chan machine.Result, 1)
		submitPut(t, pool, shard, results)
		<-host.came
		time.AfterFunc(2*time.Second, func() { host.calls[0].Done(machine.Result{Response: &flotillav1.PutResponse{}}) })
		require.NoError(t, result(t, results).Err)
	})
}

// frozenNode accepts streams but never responds. It counts the pings that it receives.
type frozenNode struct {
	internalv1grpc.UnimplementedPeerServiceServer
	pings atomic.Int64
}

func (f *frozenNode) start(t *testing.T) peer.PoolConfig {
	t.Helper()
	server := grpc.NewServer()
	internalv1grpc.RegisterPeerServiceServer(server, f)
	t.Cleanup(server.Stop)
	return listen(t, server.Serve)
}

func (f *frozenNode) Exchange(stream grpc.BidiStreamingServer[internalv1.ExchangeRequest, internalv1.ExchangeResponse]) error {
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	for {
		message, err := stream.Recv()
		if err != nil {
			return err
		}
		if len(message.GetOperations()) == 0 {
			f.pings.Add(1)
		}
	}
}

// Malformed input from another node fails only the affected operation or stream.
func TestMalformedInputFailsOnlyItsOperationOrStream(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.host.answer = func(*internalv1.Command) machine.Result { return machine.Result{Response: &flotillav1.PutResponse{}} }
	p.host.setQuery(echo(nil))
	conn, err := grpc.NewClient("passthrough:///"+p.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { _ = conn.Close() }()
	stream, err := internalv1grpc.NewPeerServiceClient(conn).Exchange(t.Context())
	require.NoError(t, err)
	good, err := proto.Marshal(command("a"))
	require.NoError(t, err)
	halts, err := proto.Marshal(&internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{}}})
	require.NoError(t, err)
	many := &internalv1.PeerQueries{Queries: make([]*internalv1.PeerQuery, 5000)}
	for i := range many.GetQueries() {
		many.Queries[i] = &internalv1.PeerQuery{Request: &internalv1.PeerQuery_Get{Get: &flotillav1.GetRequest{Key: []byte("k")}}}
	}
	operations := []*internalv1.PeerOperation{
		{Id: 1, ShardId: 2, Command: []byte("\xff\xff\xff")},
		{Id: 2, ShardId: 2},
		{Id: 3, ShardId: 2, Command: halts},
		{Id: 4, ShardId: 2, Command: protowire.AppendTag(nil, 99, protowire.VarintType)},
		{Id: 5, ShardId: 2, Queries: &internalv1.PeerQueries{}},
		{Id: 6, ShardId: 2, Queries: many},
		{Id: 7, ShardId: 2, TimeoutMs: 1 << 62, Queries: &internalv1.PeerQueries{Queries: []*internalv1.PeerQuery{{}}}},
		{Id: 8, ShardId: 2, TimeoutMs: 1 << 62, Command: good},
		{Id: 8, ShardId: 2, TimeoutMs: 1 << 62, Command: good}, // this operation has a duplicate ID
	}
	require.NoError(t, stream.Send(&internalv1.ExchangeRequest{Operations: operations}))
	answers := map[uint64][]*internalv1.PeerAnswer{}
	for n := 0; n < len(operations); {
		message, err := stream.Recv()
		require.NoError(t, err)
		for _, a := range message.GetAnswers() {
			answers[a.GetId()] = append(answers[a.GetId()], a)
			n++
		}
	}
	for id := range uint64(4) {
		require.Equal(t, internalv1.PeerErrorKind_PEER_ERROR_KIND_INVALID, answers[id+1][0].GetError().GetKind(), id+1)
	}
	require.Equal(t, internalv1.PeerErrorKind_PEER_ERROR_KIND_INVALID, answers[5][0].GetFailed().GetKind())
	require.Equal(t, internalv1.PeerErrorKind_PEER_ERROR_KIND_INVALID, answers[6][0].GetFailed().GetKind())
	require.Equal(t, internalv1.PeerErrorKind_PEER_ERROR_KIND_INVALID, answers[7][0].GetError().GetKind())
	require.Len(t, answers[8], 2)
	require.NotNil(t, answers[8][0].GetPut())
	require.NoError(t, stream.CloseSend())
	_, err = stream.Recv()
	require.ErrorIs(t, err, io.EOF)

	// Bytes that cannot be decoded as a message end only their own stream.
	raw, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true},
		internalv1grpc.PeerService_Exchange_FullMethodName, grpc.ForceCodec(rawCodec{}))
	require.NoError(t, err)
	require.NoError(t, raw.SendMsg([]byte("\xff\xff\xff\xff")))
	require.Error(t, raw.RecvMsg(new([]byte)))
	got, err := p.get(t.Context(), "still")
	require.NoError(t, err)
	require.Equal(t, "still=", got)
}

// rawCodec sends and receives raw bytes without encoding them.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) ([]byte, error) {
	b, ok := v.([]byte)
	if !ok {
		return nil, errors.New("no bytes")
	}
	return b, nil
}

func (rawCodec) Unmarshal(data []byte, v any) error {
	into, ok := v.(*[]byte)
	if !ok {
		return errors.New("no bytes")
	}
	*into = data
	return nil
}

// A panic during a read fails only that operation.
func TestPanicDuringAReadIsReturnedAsAnError(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.host.setQuery(func(context.Context, *shards.QueryBatch) error { panic("a bug") })
	_, err := p.get(t.Context(), "a")
	require.ErrorContains(t, err, "panic: a bug")
	p.host.setQuery(echo([]byte("v")))
	got, err := p.get(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, "a=v", got)
}

// If the connect timeout expires just as the connection attempt succeeds or fails, any error must report the node as unreachable.
func TestConnectTimeoutAtAnyMomentReportsTheNodeAsUnreachable(t *testing.T) {
	t.Parallel()
	server := newPair(t)
	server.host.answer = func(*internalv1.Command) machine.Result { return machine.Result{Response: &flotillav1.PutResponse{}} }
	encoded, err := proto.Marshal(command("a"))
	require.NoError(t, err)

	var unreachable *shards.UnreachableError
	for i := range 300 {
		pool := peer.NewPool(t.Context(), peer.PoolConfig{
			Address:        func(string) string { return server.address },
			ConnectTimeout: time.Duration(1 + i*i*10), // the timeouts range from a nanosecond to a millisecond
		})
		results := make(chan machine.Result, 1)
		call := &shards.Call{Tenant: "t", Command: encoded, Done: func(r machine.Result) { results <- r }}
		if err := pool.Submit(there, shard, call, ""); err != nil {
			require.ErrorAs(t, err, &unreachable)
		} else if err := result(t, results).Err; err != nil {
			require.ErrorAs(t, err, &unreachable)
		}
		source, err := pool.OpenWatches(t.Context(), there, watch.Owner{Tenant: "t"}, time.Minute)
		if err == nil {
			source.Close()
		} else {
			require.ErrorAs(t, err, &unreachable)
		}
		pool.Close()
	}
}

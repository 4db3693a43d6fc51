package conformance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// A door is a gRPC proxy that adds an API key to the requests of unauthenticated clients.
type door struct {
	node *grpc.ClientConn
	key  string
	// compact is a hook that is called before a compaction is forwarded. If it returns an error, the compaction is rejected.
	compact func(ctx context.Context, revision int64) error
}

// newDoor starts a proxy that runs until the test ends, and returns its address.
func newDoor(t *testing.T, endpoint, key string, compact func(context.Context, int64) error) string {
	t.Helper()
	_, address, _ := strings.Cut(endpoint, "://")
	node, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond}}))
	require.NoError(t, err)
	d := &door{node: node, key: key, compact: compact}
	server := grpc.NewServer(grpc.UnknownServiceHandler(d.pass), grpc.ForceServerCodecV2(asItIs{}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}))
	var lc net.ListenConfig
	listener, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() {
		server.Stop()
		_ = node.Close()
	})
	return "http://" + listener.Addr().String()
}

// pass forwards a unary or streaming call.
func (d *door) pass(_ any, caller grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(caller)
	headers, _ := metadata.FromIncomingContext(caller.Context())
	headers = headers.Copy()
	headers.Set("authorization", d.key)
	ctx, cancel := context.WithCancelCause(metadata.NewOutgoingContext(caller.Context(), headers))
	defer cancel(nil)
	node, err := d.node.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method, grpc.ForceCodecV2(asItIs{}))
	if err != nil {
		return err
	}
	go func() {
		if err := d.request(ctx, method, caller, node); err != nil {
			cancel(err)
		}
	}()
	for {
		var answer message
		if err := node.RecvMsg(&answer); errors.Is(err, io.EOF) {
			return nil
		} else if refused := context.Cause(ctx); refused != nil {
			return refused
		} else if err != nil {
			return err
		}
		if err := caller.SendMsg(&answer); err != nil {
			return err
		}
	}
}

func (d *door) request(ctx context.Context, method string, caller grpc.ServerStream, node grpc.ClientStream) error {
	for {
		var request message
		if err := caller.RecvMsg(&request); errors.Is(err, io.EOF) {
			return node.CloseSend()
		} else if err != nil {
			return err
		}
		if method == pb.KV_Compact_FullMethodName {
			var compaction pb.CompactionRequest
			if err := proto.Unmarshal(request, &compaction); err != nil {
				return err
			}
			if err := d.compact(ctx, compaction.GetRevision()); err != nil {
				return err
			}
		}
		if err := node.SendMsg(&request); err != nil {
			return err
		}
	}
}

// message is an encoded gRPC message. The asItIs codec passes such messages through unchanged.
type message []byte

type asItIs struct{}

// Name implements encoding.CodecV2.
func (asItIs) Name() string { return "proto" }

// Marshal implements encoding.CodecV2.
func (asItIs) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(*message)
	if !ok {
		return nil, fmt.Errorf("unsupported message type %T", v)
	}
	return mem.BufferSlice{mem.SliceBuffer(*m)}, nil
}

// Unmarshal implements encoding.CodecV2.
func (asItIs) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(*message)
	if !ok {
		return fmt.Errorf("unsupported message type %T", v)
	}
	*m = data.Materialize()
	return nil
}

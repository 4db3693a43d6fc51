package protocols_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards/shardstest"
)

// withFixture runs a test on the fake clock.
func withFixture(t *testing.T, test func(*fixture)) {
	t.Helper()
	fakeclock.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("the test depends on the fake clock")
		}
		h := shardstest.Start(t, prometheus.NewRegistry(), 2)
		cat := catalogtest.New(t, catalogtest.NewHost(h), 2)
		f := newFixture(t, h, cat, "tenant")
		defer func() { close(f.closed); f.stop(); f.serving.Wait() }()
		test(f)
	})
}

func TestRequestsAreMeasuredBeforeTheyAreDecoded(t *testing.T) {
	withFixture(t, func(f *fixture) {
		t := f.t
		const limit = "request_elements_max"
		ctx, value := t.Context(), bytes.Repeat([]byte("v"), 100_000)
		dense := slices.Repeat([]*flotillav1.Operation{{}}, 600_000)
		gzip := connect.WithSendGzip()
		for _, options := range [][]connect.ClientOption{{}, {gzip}, {gzip, connect.WithProtoJSON()}, {gzip, connect.WithGRPC()}} {
			kv := flotillav1connect.NewKVServiceClient(f.httpClient(true), "http://"+f.api, options...)
			_, err := kv.Put(ctx, &flotillav1.PutRequest{Key: []byte("key"), Value: value})
			require.NoError(t, err)
			got, err := kv.Get(ctx, &flotillav1.GetRequest{Key: []byte("key")})
			require.NoError(t, err)
			require.Equal(t, value, got.GetKv().GetValue())
			_, err = kv.Batch(ctx, &flotillav1.BatchRequest{Operations: dense})
			require.ErrorContains(t, err, limit)
			require.Equal(t, "TOO_LARGE", reasonOf(nil, err))

			// Together, these messages exceed the tenant's limit, so each must be released.
			stream, err := kv.Pipeline(ctx)
			require.NoError(t, err)
			put := &flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: &flotillav1.PutRequest{Key: []byte("key"), Value: make([]byte, 1<<20)}}}
			for range 25 {
				require.NoError(t, stream.Send(&flotillav1.PipelineRequest{Operations: []*flotillav1.Operation{put}}))
				response, err := stream.Receive()
				require.NoError(t, err)
				require.NotNil(t, response.GetResults()[0].GetPut())
			}
			_ = stream.Send(&flotillav1.PipelineRequest{Operations: dense}) // Receive returns the error
			_, err = stream.Receive()
			require.ErrorContains(t, err, limit)
			_, _ = stream.CloseRequest(), stream.CloseResponse()
		}

		conn, err := grpc.NewClient("passthrough:///"+f.etcd, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return f.dial(ctx, "tcp", address) }))
		require.NoError(t, err)
		defer func() { _ = conn.Close() }()
		ctx = metadata.AppendToOutgoingContext(ctx, "token", f.key)
		for _, options := range [][]grpc.CallOption{{}, {grpc.UseCompressor("gzip")}} {
			kv := pb.NewKVClient(conn)
			_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("etcd"), Value: value}, options...)
			require.NoError(t, err)
			got, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("etcd")}, options...)
			require.NoError(t, err)
			require.Equal(t, value, got.GetKvs()[0].GetValue())
			_, err = kv.Txn(ctx, &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{{}}, 600_000)}, options...)
			require.ErrorContains(t, err, limit)
			_, err = kv.Put(ctx, &pb.PutRequest{Key: []byte("etcd"), Value: make([]byte, 5<<20)}, options...)
			require.ErrorContains(t, err, "received message larger than max")
		}
	})
}

func TestReadsThatWaitForTheByteRateHoldNoResponse(t *testing.T) {
	withFixture(t, func(f *fixture) {
		t := f.t
		c := unaryClient(f, true, connect.WithGRPC())
		const keys = 40 // different ones, because repeated reads of a throttled key are rejected without running
		for i := range keys + 1 {
			require.Equal(t, ok, c.write(strconv.Itoa(i), strings.Repeat("v", 1<<20)))
		}
		f.limit(&flotillav1.Limits{BytesPerSecond: 1 << 20})
		heap := func() int {
			var stats runtime.MemStats
			runtime.GC()
			runtime.GC() // empties the pools
			runtime.ReadMemStats(&stats)
			return int(stats.HeapAlloc)
		}
		for range 5 {
			c.read(strconv.Itoa(keys)) // uses up the burst
		}
		var reads sync.WaitGroup
		for i := range keys {
			reads.Go(func() { c.read(strconv.Itoa(i)) })
		}
		<-time.After(time.Second)
		waiting := heap()
		reads.Wait()
		require.Less(t, waiting-heap(), 20<<20)
	})
}

// A windowlessClient calls the etcd API and answers pings, but lets the server send no response bodies.
type windowlessClient struct {
	f      *fixture
	closed chan struct{}

	mu      sync.Mutex
	framer  *http2.Framer
	streams uint32
}

func newWindowlessClient(f *fixture) *windowlessClient {
	conn, err := f.dial(f.t.Context(), "tcp", f.etcd)
	require.NoError(f.t, err)
	_, err = conn.Write([]byte(http2.ClientPreface))
	require.NoError(f.t, err)
	c := &windowlessClient{f: f, closed: make(chan struct{}), framer: http2.NewFramer(conn, conn)}
	require.NoError(f.t, c.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize}))
	go func() {
		defer close(c.closed)
		for {
			frame, err := c.framer.ReadFrame()
			if err != nil {
				return
			}
			if ping, isPing := frame.(*http2.PingFrame); isPing {
				c.mu.Lock()
				_ = c.framer.WritePing(true, ping.Data) // the next read fails too
				c.mu.Unlock()
			}
		}
	}()
	return c
}

// start begins a call. It ignores a closed connection.
func (c *windowlessClient) start(method string, request proto.Message, last bool) {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for field := range slices.Chunk([]string{
		":method", "POST", ":scheme", "http", ":path", method, ":authority", "localhost", "content-type", "application/grpc", "token", c.f.key,
	}, 2) {
		require.NoError(c.f.t, encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1], Sensitive: true}))
	}
	message, err := proto.MarshalOptions{}.MarshalAppend(binary.BigEndian.AppendUint32([]byte{0}, uint32(proto.Size(request))), request)
	require.NoError(c.f.t, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	id := 2*c.streams + 1
	c.streams++
	_ = c.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block.Bytes(), EndHeaders: true})
	_ = c.framer.WriteData(id, last, message)
}

func (c *windowlessClient) isClosed() bool {
	synctest.Wait()
	select {
	case <-c.closed:
		return true
	default:
		return false
	}
}

func TestEtcdConnectionIsClosedIfSmallResponsesPileUp(t *testing.T) {
	withFixture(t, func(f *fixture) {
		t := f.t
		reader := etcdGRPCClient(f)
		require.Equal(t, ok, reader.write("key", strings.Repeat("v", 8000)))
		c := newWindowlessClient(f)
		read := func(times int) {
			for range times {
				c.start(pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("key"), Serializable: true}, true)
			}
			<-time.After(time.Second)
		}
		for range 3 {
			read(500)
		}
		require.False(t, c.isClosed())
		for range 15 {
			read(500)
		}
		require.True(t, c.isClosed())
		require.Equal(t, ok, reader.read("key"))
	})
}

func TestEtcdConnectionIsClosedIfEventsOutliveTheirStreams(t *testing.T) {
	withFixture(t, func(f *fixture) {
		t := f.t
		writer, c := etcdGRPCClient(f), newWindowlessClient(f)
		watch := func(streams int) {
			for range streams {
				c.start(pb.Watch_Watch_FullMethodName, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
					CreateRequest: &pb.WatchCreateRequest{Key: []byte("key")},
				}}, false)
			}
			<-time.After(time.Second)
			require.Equal(t, ok, writer.write("key", strings.Repeat("v", 1<<20)))
			<-time.After(intercept.StallDefault + 5*time.Second)
		}
		watch(10)
		require.False(t, c.isClosed())
		watch(70)
		require.True(t, c.isClosed())
	})
}

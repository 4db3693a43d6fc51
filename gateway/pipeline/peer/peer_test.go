package peer_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	waitMax = 20 * time.Second
	there   = "node-there"
	shard   = shards.ShardID(2)
)

// fakeHost fakes the shards of the remote node, and records the commands that it receives. If its answer field holds a function, it
// completes each command immediately with that function's result. Otherwise the test completes commands by calling the done method.
type fakeHost struct {
	shards.None

	mu     sync.Mutex
	begun  []string // the commands received, as "tenant/key"
	calls  []*shards.Call
	came   chan struct{} // receives one value per command
	answer func(*internalv1.Command) machine.Result
	refuse error
	query  func(ctx context.Context, b *shards.QueryBatch) error
	hub    func() (*watch.Hub, error)
}

func newHost() *fakeHost { return &fakeHost{came: make(chan struct{}, 100_000)} }

func (h *fakeHost) Submit(_ shards.ShardID, call *shards.Call) error {
	var c internalv1.Command
	if err := proto.Unmarshal(call.Command, &c); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.refuse != nil {
		return h.refuse
	}
	h.begun = append(h.begun, string(call.Tenant)+"/"+string(c.GetPut().GetKey()))
	if h.answer != nil {
		r := h.answer(&c)
		go call.Done(r)
	} else {
		h.calls = append(h.calls, call)
	}
	h.came <- struct{}{}
	return nil
}

func (h *fakeHost) QueryBatch(ctx context.Context, _ shards.ShardID, b *shards.QueryBatch) error {
	h.mu.Lock()
	query := h.query
	h.mu.Unlock()
	return query(ctx, b)
}

func (*fakeHost) Await(id shards.ShardID, w *shards.Wait) error { return shards.None{}.Await(id, w) }

func (*fakeHost) Leader(id shards.ShardID) (string, uint64) { return shards.None{}.Leader(id) }

func (h *fakeHost) Watches(context.Context, shards.ShardID, time.Duration) (*watch.Hub, error) {
	return h.hub()
}

func (h *fakeHost) setQuery(query func(ctx context.Context, b *shards.QueryBatch) error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.query = query
}

func (h *fakeHost) seen() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]string(nil), h.begun...)
}

// wait blocks until n more commands have arrived.
func (h *fakeHost) wait(t *testing.T, n int) {
	t.Helper()
	for range n {
		select {
		case <-h.came:
		case <-time.After(waitMax):
			t.Fatal("timed out waiting for a command")
		}
	}
}

// done completes the oldest pending command.
func (h *fakeHost) done(r machine.Result) {
	h.mu.Lock()
	call := h.calls[0]
	h.calls = h.calls[1:]
	h.mu.Unlock()
	call.Done(r)
}

// echo returns a query handler that responds to each lookup with the requested key and the given value.
func echo(value []byte) func(ctx context.Context, b *shards.QueryBatch) error {
	return func(ctx context.Context, b *shards.QueryBatch) error {
		end, err := b.Begin(ctx)
		if err != nil {
			return err
		}
		defer end()
		for i := range b.Queries {
			if err := b.Room(ctx, i); err != nil {
				b.Answer(i, nil, err)
				continue
			}
			get, _ := b.Queries[i].Request.(*flotillav1.GetRequest)
			b.Answer(i, &flotillav1.GetResponse{Kv: &flotillav1.KeyValue{Key: get.GetKey(), Value: value}}, nil)
		}
		return nil
	}
}

// pair is a client pool and the server that it sends requests to.
type pair struct {
	t       testing.TB
	host    *fakeHost
	pool    *peer.Pool
	server  *peer.Server
	stop    func()
	mu      sync.Mutex
	address string
}

type option func(*peer.PoolConfig, *peer.ServerConfig)

func newPair(tb testing.TB, options ...option) *pair {
	tb.Helper()
	p := &pair{t: tb, host: newHost()}
	pool := peer.PoolConfig{Address: func(node string) string {
		p.mu.Lock()
		defer p.mu.Unlock()
		if node != there {
			return ""
		}
		return p.address
	}}
	pool.ConnectTimeout, pool.SilenceMax = waitMax/2, waitMax/2 // the defaults can expire on a busy machine
	server := peer.ServerConfig{Local: p.host, DrainMax: 500 * time.Millisecond}
	for _, o := range options {
		o(&pool, &server)
	}
	p.serve(server)
	p.pool = peer.NewPool(tb.Context(), pool)
	tb.Cleanup(p.pool.Close)
	return p
}

// serve starts a server on a new address, and points the pool at it.
func (p *pair) serve(cfg peer.ServerConfig) {
	p.t.Helper()
	listener, err := new(net.ListenConfig).Listen(p.t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(p.t, err)
	p.mu.Lock()
	p.address = listener.Addr().String()
	p.mu.Unlock()
	server := peer.NewServer(cfg, prometheus.NewRegistry())
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := server.Serve(listener); err != nil {
			p.t.Errorf("serve: %v", err)
		}
	})
	var once sync.Once
	p.server = server
	p.stop = func() {
		once.Do(func() {
			server.Stop(context.WithoutCancel(p.t.Context()))
			serving.Wait()
		})
	}
	p.t.Cleanup(p.stop)
}

func command(key string) *internalv1.Command {
	return &internalv1.Command{NamespaceId: 7, Epoch: 1, Operation: &internalv1.Command_Put{
		Put: &flotillav1.PutRequest{Key: []byte(key), Value: []byte("v")},
	}}
}

// put submits a put command. The command's result arrives on the returned channel.
func (p *pair) put(tenant tenancy.TenantID, key string) (*shards.Call, <-chan machine.Result) {
	p.t.Helper()
	encoded, err := proto.Marshal(command(key))
	require.NoError(p.t, err)
	results := make(chan machine.Result, 2)
	call := &shards.Call{Tenant: tenant, Command: encoded, Done: func(r machine.Result) { results <- r }}
	if err := p.pool.Submit(there, shard, call, ""); err != nil {
		results <- machine.Result{Err: err}
	}
	return call, results
}

func result(tb testing.TB, results <-chan machine.Result) machine.Result {
	tb.Helper()
	select {
	case r := <-results:
		return r
	case <-time.After(waitMax):
		tb.Fatal("timed out waiting for a result")
		return machine.Result{}
	}
}

func getQuery(key string) shards.Query {
	return shards.Query{Namespace: 7, Request: &flotillav1.GetRequest{Key: []byte(key)}}
}

func (p *pair) get(ctx context.Context, key string) (string, error) {
	response, err := shards.Ask(ctx, onNode{p.pool}, shard, "t", shards.Linearizable, getQuery(key))
	if err != nil {
		return "", err
	}
	got, ok := response.(*flotillav1.GetResponse)
	if !ok {
		return "", fmt.Errorf("the answer is a %T", response)
	}
	return string(got.GetKv().GetKey()) + "=" + string(got.GetKv().GetValue()), nil
}

// onNode sends query batches to the pair's server.
type onNode struct{ pool *peer.Pool }

func (n onNode) QueryBatch(ctx context.Context, shard shards.ShardID, b *shards.QueryBatch) error {
	return n.pool.QueryBatch(ctx, there, shard, b)
}

func TestCommandsAndQueriesGetResponses(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.host.setQuery(echo([]byte("w")))
	_, first := p.put("t", "a")
	_, second := p.put("t", "b")
	p.host.wait(t, 2)
	require.Equal(t, []string{"t/a", "t/b"}, p.host.seen())
	got, err := p.get(t.Context(), "c")
	require.NoError(t, err)
	require.Equal(t, "c=w", got, "queries do not wait for pending commands")
	p.host.done(machine.Result{Response: &flotillav1.PutResponse{Revision: 9}})
	p.host.done(machine.Result{Err: errors.New("secret")})
	r := result(t, first)
	require.NoError(t, r.Err)
	put, ok := r.Response.(*flotillav1.PutResponse)
	require.True(t, ok)
	require.Equal(t, uint64(9), put.GetRevision())
	require.ErrorContains(t, result(t, second).Err, "node node-there failed, kind 0: secret")
}

// TestConnectionsUseTheSourceAddress checks that outgoing connections use PoolConfig.Source as their local address.
func TestConnectionsUseTheSourceAddress(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("this system has one loopback address")
	}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	source := net.IPv4(127, 0, 0, 2)
	pool := peer.NewPool(t.Context(), peer.PoolConfig{
		Address: func(string) string { return listener.Addr().String() }, Source: source,
	})
	defer pool.Close()
	call := &shards.Call{Tenant: "a", Done: func(machine.Result) {}}
	require.NoError(t, pool.Submit(there, 1, call, ""))
	conn, err := listener.Accept()
	require.NoError(t, err)
	defer conn.Close()
	from, ok := conn.RemoteAddr().(*net.TCPAddr)
	require.True(t, ok)
	require.True(t, from.IP.Equal(source), "%s", from)
}

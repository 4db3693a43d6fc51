package peer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// deafHost is a fake host that leaves commands pending until answerAll is called, if their tenant's name starts with "loud". It completes
// all other commands immediately.
type deafHost struct {
	*fakeHost
	mu   sync.Mutex
	kept []*shards.Call
}

func (h *deafHost) Submit(_ shards.ShardID, call *shards.Call) error {
	if !strings.HasPrefix(string(call.Tenant), "loud") {
		go call.Done(machine.Result{Response: &flotillav1.PutResponse{}})
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.kept = append(h.kept, call)
	return nil
}

func (h *deafHost) count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.kept)
}

// answerAll completes the pending commands, and returns them.
func (h *deafHost) answerAll() []*shards.Call {
	h.mu.Lock()
	kept := h.kept
	h.kept = nil
	h.mu.Unlock()
	for _, call := range kept {
		call.Done(machine.Result{Response: &flotillav1.PutResponse{}})
	}
	return kept
}

// settle waits until the number of commands pending on the host stops growing, and returns that number.
func (h *deafHost) settle(t *testing.T, p *pair) int {
	t.Helper()
	last := -1
	require.Eventually(t, func() bool {
		// Send a marker command. Once it has completed, the host has received all earlier commands that fit the in-flight limits.
		_, r := p.put("settled", "k")
		if !succeeds(r) {
			return false
		}
		now := h.count()
		still := now == last
		last = now
		return still
	}, waitMax, 20*time.Millisecond)
	return last
}

// succeeds waits for a result, and reports whether it is a success. Unlike the result helper, it may be called on any goroutine.
func succeeds(results <-chan machine.Result) bool {
	select {
	case r := <-results:
		return r.Err == nil
	case <-time.After(waitMax):
		return false
	}
}

func newDeafPair(t *testing.T, options ...option) (*pair, *deafHost) {
	t.Helper()
	deaf := &deafHost{fakeHost: newHost()}
	deaf.setQuery(echo([]byte("v")))
	p := newPair(t, append(options, func(_ *peer.PoolConfig, server *peer.ServerConfig) { server.Local = deaf })...)
	return p, deaf
}

// flood submits n commands for a tenant, or fewer if its queue fills up. Their results arrive on the returned channel.
func (p *pair) flood(tenant tenancy.TenantID, n int, value []byte) (submitted int, results chan machine.Result) {
	p.t.Helper()
	results = make(chan machine.Result, n)
	encoded, err := proto.Marshal(&internalv1.Command{NamespaceId: 7, Epoch: 1, Operation: &internalv1.Command_Put{
		Put: &flotillav1.PutRequest{Key: []byte("k"), Value: value},
	}})
	require.NoError(p.t, err)
	for submitted < n {
		call := &shards.Call{
			Tenant: tenant, Command: encoded, Deadline: time.Now().Add(time.Hour),
			Done: func(r machine.Result) { results <- r },
		}
		if p.pool.Submit(there, shard, call, "") != nil {
			break
		}
		submitted++
	}
	return submitted, results
}

// quietly checks that requests still succeed for tenants that are not flooding the connection.
func (p *pair) quietly() {
	p.t.Helper()
	for _, tenant := range []tenancy.TenantID{"quiet", tenancy.SystemTenant} {
		_, r := p.put(tenant, "k")
		require.NoError(p.t, result(p.t, r).Err)
	}
	ctx, cancel := context.WithTimeout(p.t.Context(), waitMax)
	defer cancel()
	got, err := p.get(ctx, "a")
	require.NoError(p.t, err)
	require.Equal(p.t, "a=v", got)
}

// If a tenant has 10,000 pending operations, only its fair share of them is in flight, and other tenants are not blocked. Its queued
// operations are sent as capacity becomes free.
func TestPendingOperationsBlockOnlyTheirTenant(t *testing.T) {
	t.Parallel()
	p, deaf := newDeafPair(t)
	const n = 10_000
	submitted, results := p.flood("loud", n, nil)
	require.Equal(t, n, submitted)
	require.Equal(t, 8192, deaf.settle(t, p))
	p.quietly()
	for answered := 0; answered < n; {
		answered += len(deaf.answerAll())
		p.quietly()
	}
	for range n {
		require.NoError(t, result(t, results).Err)
	}
	p.flood("loud", n, nil)
	require.Equal(t, 8192, deaf.settle(t, p), "all in-flight capacity was released")
}

// Even many noisy tenants leave capacity for other tenants, both in operations and in bytes.
func TestNoisyTenantsDoNotBlockOthers(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		tenants, n int
		value      []byte
	}{
		{"operations", 40, 100, nil},
		{"bytes", 40, 8, bytes.Repeat([]byte("v"), 256<<10)},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			p, deaf := newDeafPair(t, func(pool *peer.PoolConfig, _ *peer.ServerConfig) {
				pool.InFlightMax, pool.InFlightBytesMax = 1000, 40<<20
			})
			submitted := 0
			for i := range test.tenants {
				n, _ := p.flood(tenancy.TenantID(fmt.Sprint("loud", i)), test.n, test.value)
				submitted += n
			}
			kept := deaf.settle(t, p)
			require.Less(t, kept, submitted, "some commands are still queued")
			p.quietly()
			for answered := 0; answered < submitted; {
				answered += len(deaf.answerAll())
				p.quietly()
			}
		})
	}
}

// When a stream breaks, all pending commands fail. Those that were sent have an unknown outcome, and the rest were definitely
// not applied.
func TestBrokenStreamFailsAllPendingCommands(t *testing.T) {
	t.Parallel()
	p, deaf := newDeafPair(t)
	const n = 9000
	_, results := p.flood("loud", n, nil)
	sent := deaf.settle(t, p)

	p.stop()
	unknown := 0
	for range n {
		r := result(t, results)
		var unreachable *shards.UnreachableError
		require.ErrorAs(t, r.Err, &unreachable)
		if errors.Is(r.Err, shards.ErrOutcomeUnknown) {
			unknown++
		}
	}
	require.Equal(t, sent, unknown)

	p.serve(peer.ServerConfig{Local: deaf})
	require.Eventually(t, func() bool {
		_, r := p.put("quiet", "k")
		return succeeds(r)
	}, waitMax, time.Millisecond)
	deaf.mu.Lock()
	deaf.kept = nil
	deaf.mu.Unlock()
	p.flood("loud", n, nil)
	require.Equal(t, sent, deaf.settle(t, p), "operations on the broken stream no longer count as in flight")
	p.quietly()
}

// BenchmarkLoneTenant measures the throughput of a single tenant on a link, with varying numbers of commands in flight.
func BenchmarkLoneTenant(b *testing.B) {
	for _, callers := range []int{1, 64, 1024, 8000} {
		b.Run(fmt.Sprint(callers), func(b *testing.B) {
			p := newPair(b, func(_ *peer.PoolConfig, server *peer.ServerConfig) { server.Local = echoHost{newHost()} })
			encoded, err := proto.Marshal(command("key"))
			require.NoError(b, err)
			free := make(chan struct{}, callers)
			done := func(r machine.Result) {
				if r.Err != nil {
					b.Error(r.Err)
				}
				<-free
			}
			b.ReportAllocs()
			for b.Loop() {
				free <- struct{}{}
				require.NoError(b, p.pool.Submit(there, shard, &shards.Call{Tenant: "t", Command: encoded, Done: done}, ""))
			}
			for range callers {
				free <- struct{}{}
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "op/s")
		})
	}
}

// echoHost completes every command immediately.
type echoHost struct{ *fakeHost }

func (echoHost) Submit(_ shards.ShardID, call *shards.Call) error {
	call.Done(machine.Result{Response: &flotillav1.PutResponse{Revision: 7}})
	return nil
}

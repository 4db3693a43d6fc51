package top

import (
	"context"
	"fmt"
	"net/netip"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// numbered is a fake catalog in which every tenant has the same numeric ID.
type numbered tenancy.TenantNumber

func (n numbered) Tenant(context.Context, tenancy.TenantID) (*tenants.Tenant, error) {
	return &tenants.Tenant{Number: tenancy.TenantNumber(n)}, nil
}

func (numbered) APIKey(context.Context, string) (*tenants.APIKey, error) {
	return nil, tenants.ErrAPIKeyNotFound
}

// startCluster starts one traffic tracker per node, and connects the trackers. The absent argument names additional nodes that have no
// tracker, and do not respond.
func startCluster(t *testing.T, size int, absent ...string) (trackers []*Tracker) {
	t.Helper()
	nodes := map[string]*internalv1.NodeRecord{"removed": {State: internalv1.NodeState_NODE_STATE_REMOVED}}
	for _, name := range absent {
		nodes[name] = &internalv1.NodeRecord{Name: name}
	}
	summarize := func(ctx context.Context, node string, req *internalv1.SummarizeRequest) (*internalv1.SummarizeResponse, error) {
		if i, err := strconv.Atoi(node); err == nil {
			return trackers[i].Server().Summarize(ctx, req)
		}
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for i := range size {
		tracker := New(Config{NodeID: strconv.Itoa(i), Nodes: func() map[string]*internalv1.NodeRecord { return nodes }, Summarize: summarize})
		nodes[strconv.Itoa(i)], trackers = &internalv1.NodeRecord{}, append(trackers, tracker)
		go func() { _ = tracker.Run(t.Context()) }()
	}
	return trackers
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func getBy(name any) *Event {
	return &Event{
		Principal: &tenancy.Principal{Tenant: tenancy.TenantID(fmt.Sprint(name)), Number: 1, KeyID: "key", Permissions: tenancy.FullAccess()},
		Address:   netip.MustParseAddr("192.0.2.1"), Namespace: "default", Operation: "Get", Requests: 1, Operations: 1, Bytes: 100, Work: 1,
		Latency: time.Millisecond, Timed: true,
	}
}

func key(name any) Target { return Target{Key: fmt.Append(nil, name)} }

func (t *Tracker) send(count int, e *Event, targets ...Target) (recorded int) {
	now := shards.Now()
	for range count {
		if weight := t.Sample(e.Principal.Tenant, now, e.Work, e.Limit != ""); weight > 0 {
			t.Record(now, weight, e, targets...)
			recorded++
		}
	}
	return recorded
}

func viewOwn(t *testing.T, tracker *Tracker, e *Event) *flotillav1.GetTopResponse {
	t.Helper()
	response, err := Service{tracker, numbered(1)}.GetTop(tenancy.NewContext(t.Context(), e.Principal), &flotillav1.GetTopRequest{})
	require.NoError(t, err)
	return response
}

func viewAll(t *testing.T, tracker *Tracker, req *adminv1.GetTopRequest) *adminv1.GetTopResponse {
	t.Helper()
	response, err := AdminService{tracker, numbered(1)}.GetTop(t.Context(), req)
	require.NoError(t, err)
	return response
}

func TestSamplingFindsANoisyTenantAmongManyTenants(t *testing.T) {
	t.Parallel()
	const tenants = 15_000 // more than a node can track
	synctest.Test(t, func(t *testing.T) {
		nodes, noisy, other := startCluster(t, 3), getBy("noisy"), getBy("noisy")
		other.Principal.KeyID = "other-key"
		for second := range 9 {
			for i := range tenants {
				quiet, cold := getBy(i), key(second*tenants+i)
				for _, node := range nodes {
					node.send(1, quiet, cold)
					if second > 0 && i < 10_000 {
						node.send(2, noisy, Target{Key: []byte("hot")})
						node.send(1, other, cold)
					}
				}
			}
			pass(time.Second)
		}
		all, own := viewAll(t, nodes[0], nil), viewOwn(t, nodes[1], noisy)
		for _, row := range []*flotillav1.TopRow{all.GetTenants()[0], all.GetTraffic().GetNamespaces()[0]} {
			require.Equal(t, "noisy", row.GetTenant())
			require.InEpsilon(t, 90_000, row.GetCurrentRequestsPerSecond(), 0.1)
		}
		require.Equal(t, "key", own.GetApiKeys()[0].GetName())
		require.Equal(t, "hot", string(own.GetKeys()[0].GetKey()))
		for _, row := range []*flotillav1.TopRow{own.GetApiKeys()[0], own.GetKeys()[0]} {
			require.InEpsilon(t, 60_000, row.GetCurrentRequestsPerSecond(), 0.1)
			require.InEpsilon(t, 8_000, row.GetRequestsPerSecond(), 0.1)
			require.InEpsilon(t, 800_000, row.GetBytesPerSecond(), 0.1)
			require.InEpsilon(t, 0.001, row.GetLatencyMeanSeconds(), 0.01)
		}
	})
}

func TestMemoryIsBoundedAndFreed(t *testing.T) {
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		before, node, padding := heap(), startCluster(t, 1)[0], strings.Repeat("x", 4096)
		for i := range 100_000 {
			e := getBy(fmt.Sprintf("%063d", i))
			node.send(1, e, key(i))
			if i >= 100 {
				continue
			}
			if i >= busiestMax {
				viewOwn(t, node, e)
			}
			for j := range 300 {
				name := strconv.Itoa(j) + padding
				e.Namespace, e.Principal.Person, e.Operation, e.Limit = name[:63], name, name, strconv.Itoa(j%10)
				e.Address = e.Address.Next()
				node.send(1, e, key(name), Target{Queue: name})
			}
		}
		require.EqualValues(t, busiestMax+viewedMax, node.busiest.Load()+node.viewed.Load())
		used := heap() - before
		t.Logf("%d bytes with all tables full", used)
		require.Less(t, used, 16_000_000)

		pass(viewDuration + time.Second)
		require.Zero(t, node.busiest.Load()+node.viewed.Load())
		require.Less(t, heap()-before, 500_000)
	})
}

func TestHeavyTrafficIsSampledWithoutAllocations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, e, target := New(Config{}), getBy("acme"), key("k")
		require.Less(t, node.send(100_000, e), 6_000)
		require.Zero(t, testing.AllocsPerRun(1, func() {
			for range 1000 {
				target.Key[0]++
				node.Record(shards.Now(), 1, e, target)
			}
		}))
		e.Limit = "keys_max"
		require.Equal(t, 10, node.send(10, e), "rare rejections are exact")
		e.Limit, e.Work = "", largeWork
		require.Equal(t, 10, node.send(10, e), "so are large operations")
	})
}

func TestRatesCoverTheLastMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, e, rejected := startCluster(t, 2), getBy("acme"), getBy("acme")
		rejected.Bytes = 0
		for range 95 {
			for _, node := range nodes {
				node.send(10, e)
				for rejected.Limit = range strings.FieldsSeq("a b c d e f") {
					node.send(1, rejected)
				}
			}
			pass(time.Second)
		}
		rates := nodes[0].Rates(t.Context(), e.Principal.Ref())
		require.InEpsilon(t, 20, rates.Requests, 0.001)
		require.InEpsilon(t, 2000, rates.Bytes, 0.001)
		require.Equal(t, map[string]uint64{"a": 120, "b": 120, "c": 120, "d": 120, "other": 240}, rates.Rejected)
		require.Zero(t, nodes[0].viewed.Load()+nodes[1].viewed.Load())
		pass(30 * time.Second)
		require.InEpsilon(t, 10, nodes[0].Rates(t.Context(), e.Principal.Ref()).Requests, 0.001)
		pass(35 * time.Second)
		require.Equal(t, Rates{Rejected: map[string]uint64{}}, nodes[0].Rates(t.Context(), e.Principal.Ref()))
	})
}

func TestStatisticsListTheNodesThatDidNotReport(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, e, start := startCluster(t, 2, "dead", "frozen"), getBy("acme"), time.Now()
		nodes[1].send(1, e)
		all := viewAll(t, nodes[0], nil)
		require.Equal(t, time.Second, time.Since(start))
		require.Equal(t, map[string]string{"dead": "did not respond", "frozen": "did not respond"}, all.GetMissingNodes())
		require.Equal(t, []uint32{2, 4}, []uint32{all.GetTraffic().GetNodesReporting(), all.GetTraffic().GetNodes()})
		require.Len(t, all.GetTenants(), 1)
		require.True(t, nodes[0].Rates(t.Context(), e.Principal.Ref()).Partial)
	})
}

func TestOneTenantCannotEvictThePerKeyStatisticsOfAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := startCluster(t, 1)[0]
		for i := range busiestMax {
			node.send(100-i, getBy(fmt.Sprint("busy-", i)), key("k"))
		}
		for i := range viewedMax + 1 {
			node.send(1, getBy(i), key("missed"))
			for range 3 {
				require.Equal(t, i == viewedMax, viewOwn(t, node, getBy(i)).GetDetailsUnavailable())
			}
			node.send(1, getBy(i), key("k"))
		}
		for range 2 {
			for i := range 5000 {
				node.send(1, getBy("flood"), key(i))
			}
			pass(time.Second)
		}
		require.NotEmpty(t, viewOwn(t, node, getBy("flood")).GetKeys())
		for i := range busiestMax - 1 {
			require.Len(t, viewOwn(t, node, getBy(fmt.Sprint("busy-", i))).GetKeys(), 1)
			require.Len(t, viewOwn(t, node, getBy(i)).GetKeys(), 1)
		}
		require.EqualValues(t, 2, viewOwn(t, node, getBy(0)).GetDetailSeconds())
	})
}

func TestReusedTenantNameStartsWithoutStatistics(t *testing.T) {
	t.Parallel()
	node, former := New(Config{}), getBy("acme")
	former.Principal.Number = 7
	node.send(1, former, key("k"))
	for _, traffic := range []*flotillav1.GetTopResponse{viewOwn(t, node, getBy("acme")), viewAll(t, node, &adminv1.GetTopRequest{Tenant: "acme"}).GetTraffic()} {
		require.Zero(t, traffic.GetTotal().GetRequestsPerSecond())
		require.Empty(t, traffic.GetApiKeys())
	}
	require.Empty(t, viewAll(t, node, nil).GetTenants())
	require.Empty(t, viewAll(t, node, nil).GetTraffic().GetNamespaces())
}

func TestStatisticsHideKeyAndQueueNamesThatTheCallerMayNotAccess(t *testing.T) {
	t.Parallel()
	node, e := New(Config{}), getBy("acme")
	for _, e.Namespace = range []string{"default", "hidden", "invalid\xff"} {
		node.send(1, e, key("app/k"), key("hidden"), Target{Queue: "app/q"}, Target{Queue: "hidden"})
	}
	full := viewOwn(t, node, e)
	require.Len(t, full.GetKeys(), 4)
	require.False(t, full.GetRestricted())

	e.Principal.Permissions = tenancy.Permissions{
		{Actions: tenancy.ActionAdmin},
		{Actions: tenancy.ActionWrite | tenancy.ActionQueueSend, Namespace: "default"},
		{Actions: tenancy.ActionRead | tenancy.ActionInspect, Namespace: "default", Prefix: []byte("app/")},
	}
	own := viewOwn(t, node, e)
	require.NotContains(t, own.String(), "hidden")
	require.Len(t, append(own.GetKeys(), own.GetQueues()...), 2)
	require.True(t, own.GetRestricted())
	require.NotContains(t, viewAll(t, node, &adminv1.GetTopRequest{Tenant: "acme"}).String(), "app/")
}

func TestSortOrders(t *testing.T) {
	t.Parallel()
	node := New(Config{})
	events := []*Event{getBy("requests"), getBy("bytes"), getBy("work"), getBy("rejected"), getBy("latency")}
	events[0].Requests, events[1].Bytes, events[2].Work, events[3].Limit, events[4].Latency = 2, 200, 2, "keys_max", time.Second
	for _, e := range events {
		node.send(1, e)
	}
	for i, e := range events {
		rows := viewAll(t, node, &adminv1.GetTopRequest{Order: flotillav1.TopOrder(i + 1), Limit: 1}).GetTenants()
		require.Len(t, rows, 1)
		require.EqualValues(t, e.Principal.Tenant, rows[0].GetTenant())
	}
}

func TestInvalidOrTooFrequentStatisticsRequestsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node, e := New(Config{}), getBy("acme")
		view := func(req *flotillav1.GetTopRequest) error {
			_, err := Service{node, numbered(1)}.GetTop(tenancy.NewContext(t.Context(), e.Principal), req)
			return err
		}
		require.ErrorAs(t, view(&flotillav1.GetTopRequest{Limit: rowsMax + 1}), new(*mvcc.InvalidError))
		require.ErrorAs(t, view(&flotillav1.GetTopRequest{Order: 99}), new(*mvcc.InvalidError))
		require.Zero(t, node.viewed.Load())
		for range viewsPerSecond {
			require.NoError(t, view(nil))
		}
		require.ErrorAs(t, view(nil), new(*tenancy.QuotaError))
		pass(time.Second)
		require.NoError(t, view(nil))
	})
}

// BenchmarkRecord measures the cost of recording operations on distinct keys. It runs at 100,000 operations per second, and at a rate
// that is low enough to need no sampling.
func BenchmarkRecord(b *testing.B) {
	for _, rate := range []time.Duration{100_000, 100} {
		b.Run(fmt.Sprint(int(rate)), func(b *testing.B) {
			node, e, target, now := New(Config{}), getBy("acme"), key("users/1234567890"), shards.Now()
			for b.Loop() {
				now += shards.Moment(time.Second / rate)
				if weight := node.Sample(e.Principal.Tenant, now, 1, false); weight > 0 {
					target.Key[6]++
					node.Record(now, weight, e, target)
				}
			}
		})
	}
}

func TestRateLimitedAPIKeyCannotBlockOtherKeysFromViewingStatistics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tracker, limited := New(Config{}), getBy("acme").Principal
		limited.KeyLimits = &tenancy.KeyLimits{RequestsPerSecond: 1}
		for range viewsPerSecond {
			require.NoError(t, tracker.admitView(limited))
		}
		require.Error(t, tracker.admitView(limited))
		require.NoError(t, tracker.admitView(getBy("acme").Principal))
		pass(time.Second)
		require.NoError(t, tracker.admitView(limited))
	})
}

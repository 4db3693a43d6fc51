package meter_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// volume is a number of rows and their size.
type volume struct{ rows, bytes float64 }

func (v *volume) add(more volume, times float64) {
	v.rows, v.bytes = v.rows+more.rows*times, v.bytes+more.bytes*times
}

// storedLedger is a catalog on a real shard. The test sets the time and triggers each flush.
type storedLedger struct {
	*catalogtest.Host
	t       *testing.T
	catalog *catalog.Catalog
	now     time.Time
	// written counts the rows that were put or deleted, and the size of those write commands in bytes.
	written volume
	// onWrite is an optional hook that replaces each write. Its apply argument performs the write, and can also be called later.
	onWrite func(apply func() error) error
}

func newStoredLedger(t *testing.T) *storedLedger {
	t.Helper()
	s := &storedLedger{
		Host: catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2)),
		t:    t, now: time.Date(2027, time.March, 1, 0, 0, 0, 0, time.UTC),
	}
	catalogtest.New(t, s.Host, 2)
	var err error
	s.catalog, err = catalog.New(s, cluster.NewDirectory(""), catalog.Config{}, s.clock, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	return s
}

func (s *storedLedger) clock() time.Time { return s.now }

func (s *storedLedger) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (response proto.Message, err error) {
	s.written.bytes += float64(proto.Size(command))
	for _, op := range command.GetTxn().GetSuccess() {
		if op.GetDelete().GetRange() == nil { // range deletions only remove expired rows, and this test has none
			s.written.rows++
		}
	}
	apply := func() (err error) {
		response, err = s.Host.Propose(context.WithoutCancel(ctx), shard, tenant, command)
		return err
	}
	if s.onWrite != nil {
		return nil, s.onWrite(apply)
	}
	err = apply()
	return response, err
}

// startMeter returns a meter whose boot ID has the usual length.
func (s *storedLedger) startMeter(node int) *meter.Meter {
	return meter.New(meter.Config{NodeID: "a", BootID: fmt.Sprintf("%026d", node), Ledger: s.catalog, Now: s.clock}, prometheus.NewRegistry())
}

func numbered(number int) *tenancy.Principal {
	p := principal(fmt.Sprint("t-", number), tenancy.Limits{})
	p.Number = tenancy.TenantNumber(number)
	return p
}

// use makes small reads and writes as a tenant.
func (s *storedLedger) use(m *meter.Meter, tenant, requests int) {
	s.t.Helper()
	o, err := m.Admit(s.t.Context(), numbered(tenant), requests, 100*requests)
	require.NoError(s.t, err)
	o.Answered(meter.Cost{ReadUnits: uint64(requests), WriteUnits: uint64(requests), Bytes: 200 * requests})
}

func (s *storedLedger) pack() {
	s.t.Helper()
	for more := true; more; {
		var err error
		more, err = s.catalog.ForgetUsage(s.t.Context())
		require.NoError(s.t, err)
	}
}

// requests returns a tenant's requests by hour.
func (s *storedLedger) requests(tenant int) map[uint64]uint64 {
	s.t.Helper()
	hours, err := s.catalog.Usage(s.t.Context(), tenants.UsageSource{Tenant: numbered(tenant).Ref(), NamedHour: 1}, 0, 1<<31)
	require.NoError(s.t, err)
	requests := make(map[uint64]uint64)
	for hour, used := range hours {
		requests[hour] = used.GetRequests()
	}
	return requests
}

// kept returns the number of rows in the ledger, and the size of their keys and values.
func (s *storedLedger) kept() (all volume) {
	s.t.Helper()
	for request := (&flotillav1.RangeRequest{Limit: 1000}); ; {
		response, err := s.Query(s.t.Context(), shards.SystemShard, tenancy.LedgerNamespace, shards.Linearizable, request)
		require.NoError(s.t, err)
		page, ok := response.(*flotillav1.RangeResponse)
		require.True(s.t, ok)
		for _, kv := range page.GetKvs() {
			all.add(volume{1, float64(len(kv.GetKey()) + len(kv.GetValue()))}, 1)
		}
		if !page.GetMore() {
			return all
		}
		request.Keys = &flotillav1.KeyRange{Start: page.GetNextKey()}
	}
}

// ledgerLoad describes the simulated tenants in a measurement. Each tenant uses all three nodes in every hour.
type ledgerLoad struct {
	tenants int
	// period is the interval at which a tenant uses each node, measured in usage flushes. On average, a tenant makes one request per
	// second on each node.
	period int
}

// measure simulates a day of usage. It returns the ledger's writes per second, and the data stored per 30 days. The writes include those
// that merge usage into daily rows. A real hour has 360 flushes. To save time, the simulation runs only load.period flushes at the start
// of each hour, and as many in the middle. It extrapolates from the flushes in the middle.
func (load ledgerLoad) measure(t *testing.T) (perSecond, perMonth volume) {
	t.Helper()
	const hours, flushes = 24, 360
	s := newStoredLedger(t)
	meters := []*meter.Meter{s.startMeter(1), s.startMeter(2), s.startMeter(3)}
	count := func(times float64, work func()) {
		s.written = volume{}
		work()
		perSecond.add(s.written, times/(hours*3600))
	}
	flush := func(turn, requests int) {
		for _, m := range meters {
			for i := turn; i < load.tenants; i += load.period {
				s.use(m, 1+i, requests)
			}
			require.NoError(t, meter.FlushNow(t.Context(), m))
		}
	}
	for range hours {
		began := s.now
		for turn := range load.period {
			s.now = s.now.Add(10 * time.Second)
			count(1, func() { flush(turn, 10) })
		}
		s.now = began.Add(30 * time.Minute)
		for turn := range load.period {
			count(flushes/float64(load.period)-1, func() { flush(turn, 1800) })
		}
		s.now = began.Add(time.Hour)
		flush(load.tenants, 0) // records no usage, but moves the meters to the next hour
		s.now = s.now.Add(time.Minute)
		count(1, s.pack)
		s.now = began.Add(time.Hour)
	}
	require.Len(t, s.requests(1), hours)
	perMonth.add(s.kept(), 30)
	return perSecond, perMonth
}

// TestLedgerCost measures the usage ledger's writes and storage. Both must be far below one row per tenant, node and
// flush or hour. If FLOTILLA_SLOW_TESTS is set, it uses 10,000 tenants.
func TestLedgerCost(t *testing.T) {
	t.Parallel()
	loads := map[string]ledgerLoad{"busy": {tenants: 127, period: 1}}
	if os.Getenv("FLOTILLA_SLOW_TESTS") != "" {
		loads = map[string]ledgerLoad{
			"busy":            {tenants: 10_000, period: 1},
			"once per minute": {tenants: 10_000, period: 6},
		}
	}
	for name, load := range loads {
		t.Run(name, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				written, kept := load.measure(t)
				t.Logf("%d tenants: %.1f rows/s, %.1f kB/s; per 30 days %.0f rows, %.1f MB",
					load.tenants, written.rows, written.bytes/1e3, kept.rows, kept.bytes/1e6)
				totals := float64(3 * load.tenants) // one per node and tenant
				require.Less(t, written.rows, totals/float64(10*load.period)/10)
				require.Less(t, kept.rows, totals*30*24/10)
			})
		})
	}
}

func TestUsageIsBatchedEvenIfTheIDsOfActiveTenantsAreFarApart(t *testing.T) {
	t.Parallel()
	s := newStoredLedger(t)
	m := s.startMeter(1)
	for tenant := 100; tenant <= 1_000_000; tenant += 100 {
		s.use(m, tenant, 1)
	}
	require.NoError(t, meter.FlushNow(t.Context(), m))
	require.Less(t, int(s.written.rows), 10_000/50)
}

func TestUsageOfIdleTenantsIsRarelyRewritten(t *testing.T) {
	t.Parallel()
	s := newStoredLedger(t)
	m := s.startMeter(1)
	var group []int
	for number := 1; len(group) < 2*usage.RowsMax+1; number++ {
		if usage.GroupOf(tenancy.TenantNumber(number)) == 0 {
			group = append(group, number)
		}
	}
	flush := func(tenants []int) volume {
		s.written = volume{}
		for _, tenant := range tenants {
			s.use(m, tenant, 1)
		}
		require.NoError(t, meter.FlushNow(t.Context(), m))
		return s.written
	}
	require.Equal(t, 3, int(flush(group).rows))
	require.Zero(t, flush(nil))
	require.Equal(t, 1, int(flush(group[:10]).rows))

	const flushes = 3 * usage.RowsMax
	var busy volume
	for range flushes {
		busy.add(flush(group[:1]), 1.0/flushes)
	}
	require.Less(t, busy.bytes, 200.0, "one busy tenant rarely rewrites its idle neighbors")
	require.LessOrEqual(t, int(s.kept().rows), 3+usage.RowsMax)
	hour := uint64(s.now.Unix()) / 3600
	require.Equal(t, map[uint64]uint64{hour: 2 + flushes}, s.requests(group[0]))
	require.Equal(t, map[uint64]uint64{hour: 2}, s.requests(group[1]))
}

// TestBatchedUsageIsCountedOnce runs a meter through an upgrade, clock changes, merges into daily rows, and failed writes. A write that
// reports a failure may be lost, applied at once, or applied after the next successful flush.
func TestBatchedUsageIsCountedOnce(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			const tenants = 40 // tenant 0 represents a legacy tenant, whose usage is keyed by name
			rng := rand.New(rand.NewPCG(seed, 0))
			s, ctx := newStoredLedger(t), t.Context()
			m, hour := s.startMeter(1), uint64(s.now.Unix())/3600
			want := make([]map[uint64]uint64, tenants)
			for i := range want {
				want[i] = make(map[uint64]uint64)
			}
			flush := func() error {
				for range []int{0, 1, 3, 10, 60}[rng.IntN(5)] {
					tenant := rng.IntN(tenants)
					s.use(m, tenant, 1)
					want[tenant][hour]++
				}
				s.now = s.now.Add([]time.Duration{time.Second, time.Minute, 5 * time.Minute, 20 * time.Minute, -10 * time.Minute}[rng.IntN(5)])
				hour = uint64(s.now.Unix()) / 3600
				return meter.FlushNow(ctx, m)
			}
			for step := range 120 {
				var late func() error
				s.onWrite = func(apply func() error) error {
					switch rng.IntN(3) {
					case 0:
						require.NoError(t, apply())
					case 1:
						late = apply
					}
					return errors.New("timeout")
				}
				if rng.IntN(2) == 0 {
					_ = flush() // fails unless there is nothing to write
				}
				s.onWrite = nil
				require.NoError(t, flush())
				if late != nil {
					require.NoError(t, late())
				}
				s.pack()
				require.NoError(t, flush())
				if step%10 == 9 {
					for tenant := range tenants {
						require.Equal(t, want[tenant], s.requests(tenant), "step %d, tenant %d", step, tenant)
					}
				}
			}
		})
	}
}

package catalog_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

var errInjected = errors.New("injected failure")

// ledgerNode is a node whose access to the ledger a test can intercept.
type ledgerNode struct {
	*catalog.Catalog
	// skew is the offset of the node's clock from the true time.
	skew time.Duration
	// before is a hook that runs before each read or write of the ledger.
	before func()
	// onWrite is a hook that replaces each write to the ledger. Its apply argument performs the write, and can also be called later.
	onWrite func(apply func() error) error
	// rowsRead counts the ledger rows in the responses to range reads.
	rowsRead int
}

// ledgerHost is the catalog.Host of a ledgerNode.
type ledgerHost struct {
	*catalogtest.Host
	node *ledgerNode
}

func (h ledgerHost) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (response proto.Message, err error) {
	apply := func() (err error) {
		response, err = h.Host.Propose(ctx, shard, tenant, command)
		return err
	}
	toLedger := command.GetNamespaceId() == uint64(tenancy.LedgerNamespace)
	if toLedger && h.node.before != nil {
		h.node.before()
	}
	if toLedger && h.node.onWrite != nil {
		err = h.node.onWrite(apply)
	} else {
		err = apply()
	}
	return response, err
}

func (h ledgerHost) Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error) {
	if ns != tenancy.LedgerNamespace || h.node.before == nil {
		return h.Host.Query(ctx, shard, ns, c, request)
	}
	h.node.before()
	response, err := h.Host.Query(ctx, shard, ns, c, request)
	switch response := response.(type) {
	case *flotillav1.RangeResponse:
		h.node.rowsRead += len(response.GetKvs())
	case *flotillav1.TxnResponse:
		for _, one := range response.GetResponses() {
			h.node.rowsRead += len(one.GetRange().GetKvs())
		}
	}
	return response, err
}

// ledgerCluster is a cluster whose clock the test moves. The embedded node has no faults.
type ledgerCluster struct {
	*ledgerNode
	t     *testing.T
	host  *catalogtest.Host
	clock *clock
}

// newLedgerCluster starts a cluster with the tenants t-1, t-2 and so on. Its clock starts half an hour after midnight.
func newLedgerCluster(t *testing.T, id string, tenantCount int) *ledgerCluster {
	t.Helper()
	c := &ledgerCluster{
		t: t, host: catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2)),
		clock: &clock{now: time.Date(2027, time.January, 30, 0, 30, 0, 0, time.UTC)},
	}
	c.ledgerNode = c.startNode()
	bootstrap := catalogtest.Bootstrap(2)
	bootstrap.ClusterID = id
	require.NoError(t, c.EnsureCluster(t.Context(), bootstrap))
	for i := range tenantCount {
		require.NoError(t, c.CreateTenants(t.Context(), []tenants.NewTenant{{ID: numbered(i + 1).ID}})[0].Err)
	}
	marked{Catalog: c.Catalog, t: t}.prepareBills()
	return c
}

func numbered(number int) tenancy.TenantRef {
	return tenancy.TenantRef{ID: tenantID(fmt.Sprint("t-", number)), Number: tenancy.TenantNumber(number)}
}

// startNode returns a new node with no in-memory state.
func (c *ledgerCluster) startNode() *ledgerNode {
	c.t.Helper()
	n := &ledgerNode{}
	var err error
	n.Catalog, err = catalog.New(ledgerHost{c.host, n}, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return c.clock.Now().Add(n.skew) }, slog.New(slog.DiscardHandler))
	require.NoError(c.t, err)
	return n
}

func (c *ledgerCluster) hour() uint64 { return uint64(c.clock.Now().Unix()) / 3600 }

// maintain runs the ledger's maintenance until no work is left.
func (c *ledgerCluster) maintain() {
	c.t.Helper()
	for more := true; more; {
		var err error
		more, err = c.ForgetUsage(c.t.Context())
		require.NoError(c.t, err)
	}
}

// use records the same request total for each tenant from firstTenant to lastTenant. If a batch name is given, it writes the totals in
// multi-tenant batch rows with that name. Otherwise it writes one hourly row per tenant.
func (c *ledgerCluster) use(firstTenant, lastTenant int, hour uint64, boot, batch string, requests uint64) {
	c.t.Helper()
	var rows []usage.Row
	for number := firstTenant; number <= lastTenant; number++ {
		rows = append(rows, usage.Row{Tenant: numbered(number), Hour: hour, Boot: boot, Batch: batch, Usage: &flotillav1.Usage{Requests: requests}})
	}
	for i := range rows {
		if batch != "" { // a batch must not span two writes
			rows[i].Batch += fmt.Sprint(i / usage.RowsMax)
		}
	}
	for part := range slices.Chunk(rows, usage.RowsMax) {
		require.NoError(c.t, c.WriteUsage(c.t.Context(), part))
	}
}

// requests returns a tenant's requests by hour.
func (c *ledgerCluster) requests(number int) map[uint64]uint64 {
	c.t.Helper()
	hours, err := c.Usage(c.t.Context(), tenants.UsageSource{Tenant: numbered(number)}, 0, 1<<31)
	require.NoError(c.t, err)
	requests := make(map[uint64]uint64)
	for hour, used := range hours {
		requests[hour] = used.GetRequests()
	}
	return requests
}

// ledgerRows holds the number of ledger rows of each kind.
type ledgerRows struct{ batches, daily, others int }

func (c *ledgerCluster) rows() (rows ledgerRows) {
	c.t.Helper()
	response, err := c.host.Query(c.t.Context(), shards.SystemShard, tenancy.LedgerNamespace, shards.Linearizable, &flotillav1.RangeRequest{KeysOnly: true})
	require.NoError(c.t, err)
	page, ok := response.(*flotillav1.RangeResponse)
	require.True(c.t, ok)
	require.False(c.t, page.GetMore())
	for _, kv := range page.GetKvs() {
		switch key := string(kv.GetKey()); {
		case strings.HasPrefix(key, "usage-new/"):
			rows.batches++
		case strings.Contains(key, "/~"):
			rows.daily++
		case strings.HasPrefix(key, "usage/"):
			rows.others++
		}
	}
	return rows
}

func TestHourlyUsageIsMergedIntoDailyRows(t *testing.T) {
	t.Parallel()
	c, ctx := newLedgerCluster(t, "old", 0), t.Context()
	now, want := c.hour(), make(map[uint64]uint64)
	for hour := now - 48; hour <= now; hour++ {
		c.use(1, 10, hour, "a", "", hour)
		want[hour] = hour
	}
	named := tenants.UsageSource{Tenant: tenancy.TenantRef{ID: "unnumbered"}, NamedHour: 1}
	require.NoError(t, c.WriteUsage(ctx, []usage.Row{{Tenant: named.Tenant, Hour: now - 1, Boot: "a", Usage: &flotillav1.Usage{Requests: 1}}}))
	c.use(11, 11, now-1, "namespace-7", "", 1)

	require.Equal(t, ledgerRows{others: 10*49 + 2}, c.rows())

	c.use(1, 10, now, "a", "b", now+5) // the same process now writes its running totals in batches
	want[now] += 5
	var err error
	for steps, more := 0, true; more; steps++ {
		require.Equal(t, want, c.requests(9))
		require.Less(t, steps, 2, "each new leader continues the conversion")
		leader := c.startNode()
		for range 2 { // the first call scans for batches, and the second converts hourly rows
			more, err = leader.ForgetUsage(ctx)
			require.NoError(t, err)
		}
	}
	require.Equal(t, ledgerRows{batches: 1, daily: 10 * 3, others: 2}, c.rows())
	require.Equal(t, want, c.requests(9))
	require.Equal(t, map[uint64]uint64{now - 1: 1}, c.requests(11))

	// An hourly row that is written after the conversion must be counted too.
	require.NoError(t, c.WriteUsage(ctx, []usage.Row{{Tenant: numbered(9), Hour: now, Boot: "a", Usage: &flotillav1.Usage{Requests: now + 6}}}))
	want[now]++
	c.clock.move(time.Hour)
	c.maintain()
	require.Equal(t, ledgerRows{daily: 10 * 3, others: 3}, c.rows())
	require.Equal(t, want, c.requests(9))
	hours, err := c.Usage(ctx, named, 0, now)
	require.NoError(t, err)
	require.Len(t, hours, 1)
}

// Merging usage into daily rows loses nothing if any one of its writes fails. The usage batches fill several pages, and merging a page
// takes several transactions.
func TestMergingUsageIntoDailyRowsSurvivesAFailureAtEachWrite(t *testing.T) {
	t.Parallel()
	c := newLedgerCluster(t, "old", 0)
	const tenants = 900
	c.use(1, tenants, c.hour(), "a", "b", 1)
	c.use(1, tenants, c.hour(), "b", "b", 2)
	want := map[uint64]uint64{c.hour(): 3}
	c.clock.move(time.Hour)

	packer, writes := c.startNode(), 0
	packer.onWrite = func(apply func() error) error {
		if writes++; writes%2 == 0 {
			require.NoError(t, apply())
		}
		return errInjected
	}
	for c.rows().batches > 0 {
		_, err := packer.ForgetUsage(t.Context())
		require.ErrorIs(t, err, errInjected)
		for number := 1; number <= tenants; number += 29 {
			require.Equal(t, want, c.requests(number), number)
		}
	}
	require.Greater(t, writes, 8)
	require.Equal(t, ledgerRows{daily: 2 * tenants}, c.rows())
}

func TestUsageWrittenDuringAMergeIntoDailyRowsIsKept(t *testing.T) {
	t.Parallel()
	for name, batch := range map[string]string{"batch": "b", "hourly row": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newLedgerCluster(t, "old", 0)
			hour := c.hour() - 1
			c.use(1, 1, hour, "a", batch, 1)
			c.onWrite = func(apply func() error) error {
				c.onWrite = nil
				c.use(1, 1, hour, "a", batch, 2)
				return apply()
			}
			c.maintain()
			require.Equal(t, map[uint64]uint64{hour: 2}, c.requests(1))
			require.Equal(t, ledgerRows{daily: 1}, c.rows())
		})
	}
}

// A reader must see all usage even if the rows are merged into daily rows during its read. The test runs that merge before the reader's
// first ledger call, then repeats with the second call, and so on.
func TestReadsSeeAllUsageDuringAMergeIntoDailyRows(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(*ledgerCluster) map[uint64]uint64{
		"usage": func(c *ledgerCluster) map[uint64]uint64 { return c.requests(1) },
		"backup": func(c *ledgerCluster) map[uint64]uint64 {
			parts, _ := readRecords(c.t, c.Catalog, nil)
			to := newLedgerCluster(c.t, "new", 0)
			write := beginRestore(c.t, c.Catalog, to.Catalog)
			write.End, write.Records = 1, slices.Concat(parts...)
			require.NoError(c.t, to.WriteRecords(c.t.Context(), write))
			return to.requests(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for at, calls := 1, 1; at <= calls; at++ {
				c, want := newLedgerCluster(t, "old", 1), make(map[uint64]uint64)
				for hour := c.hour() - 20; hour < c.hour(); hour++ { // more rows than the first read returns
					c.use(1, 1, hour, "a", "b", 1)
					c.use(1, 1, hour, "b", "", 2)
					want[hour] = 3
				}
				packer := *c
				packer.ledgerNode, calls = c.startNode(), 0
				c.before = func() {
					if calls++; calls == at {
						packer.maintain()
					}
				}
				require.Equal(t, want, read(c), "packed before call %d", at)
			}
		})
	}
}

func TestUsageReadsAndIdleMaintenanceStayCheapWithManyTenants(t *testing.T) {
	t.Parallel()
	c := newLedgerCluster(t, "old", 0)
	c.use(1, 1000, c.hour(), "a", "b", 1)
	c.clock.move(time.Hour)
	c.maintain()
	c.use(1, 1000, c.hour(), "a", "b", 1)

	calls := 0
	c.before = func() { calls++ }
	require.Len(t, c.requests(40), 2)
	require.Equal(t, 2, c.rowsRead, "a batch and a daily row")

	c.clock.move(time.Hour)
	c.maintain()
	calls = 0
	c.maintain()
	require.Zero(t, calls, "there is one sweep per hour")
	c.clock.move(time.Hour)
	c.rowsRead = 0
	c.maintain()
	require.Equal(t, 1, calls)
	require.Zero(t, c.rowsRead, "idle tenants cause no work")
}

func TestDailyUsageRowsExpire(t *testing.T) {
	t.Parallel()
	c := newLedgerCluster(t, "old", 0)
	first := c.hour()
	c.use(1, 2, first, "a", "b", 1)
	c.use(1, 2, first+23, "a", "b", 1)
	c.clock.move((400*24 + 22) * time.Hour)
	c.maintain()
	for _, kept := range []bool{true, false} {
		c.clock.move(time.Hour)
		row := usage.Row{Tenant: numbered(1), Hour: c.hour(), Boot: "a", Batch: "b", Usage: &flotillav1.Usage{Requests: 1}, First: true}
		require.NoError(t, c.WriteUsage(t.Context(), []usage.Row{row}))
		require.Equal(t, kept, c.requests(1)[first+23] != 0)
	}
	require.Len(t, c.requests(2), 2)
}

func TestUsageOfAnErasedTenantIsRemovedFromMultiTenantRows(t *testing.T) {
	t.Parallel()
	c := newLedgerCluster(t, "old", 2)
	c.use(1, 1, c.hour(), "a", "b", 1)
	erase(t, c.Catalog, "t-1")

	c.clock.move(time.Hour)
	stalled := c.startNode()
	var delayed func() error
	stalled.onWrite = func(apply func() error) error {
		delayed = apply
		return errInjected
	}
	_, err := stalled.ForgetUsage(t.Context())
	require.ErrorIs(t, err, errInjected)

	c.clock.move(401 * 24 * time.Hour)
	c.use(1, 2, c.hour(), "wrong-clock", "b", 1) // this batch is still unpacked when the tenant's usage is erased
	c.maintain()
	require.NoError(t, delayed())
	require.Empty(t, c.requests(1))
	require.Len(t, c.requests(2), 1)
	require.Equal(t, ledgerRows{daily: 1}, c.rows())
	_, err = c.RemovedTenant(t.Context(), 1)
	require.ErrorIs(t, err, usage.ErrRemovedTenantNotFound)
}

func TestRestoreRejectsInvalidDailyUsageRows(t *testing.T) {
	t.Parallel()
	from, to := newLedgerCluster(t, "old", 1), newLedgerCluster(t, "new", 0)
	write := beginRestore(t, from.Catalog, to.Catalog)
	for _, total := range []*internalv1.HourUsage{{Hour: 24, Usage: &flotillav1.Usage{}}, {Hour: 1}} {
		value, err := proto.Marshal(&internalv1.UsageRecord{Hours: []*internalv1.HourUsage{total}})
		require.NoError(t, err)
		write.End, write.Records = 1, []*internalv1.BackupRecord{{Key: fmt.Sprintf("usage/#1/%08x/~a", to.hour()+23), Value: value}}
		require.ErrorAs(t, to.WriteRecords(t.Context(), write), new(*mvcc.InvalidError))
	}
}

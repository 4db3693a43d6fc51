package catalog_test

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// TestUsageMatchesTheModel runs random operations on the usage ledger, and compares the results with an in-memory map. A read, a backup
// and a merge of usage into daily rows each make several ledger calls. To simulate concurrency, hooks run other operations between those
// calls. The interleaving depends only on the seed, which FLOTILLA_SEED can set.
func TestUsageMatchesTheModel(t *testing.T) {
	t.Parallel()
	first, seeds := uint64(1), uint64(3)
	if os.Getenv("FLOTILLA_SLOW_TESTS") != "" {
		seeds = 60
	}
	if seed, err := strconv.ParseUint(os.Getenv("FLOTILLA_SEED"), 10, 64); err == nil {
		first, seeds = seed, 1
	}
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			m := newUsageModel(t, seed)
			for range 240 {
				m.step()
			}
			m.requireRestored()
			m.requireErased()
		})
	}
}

// modelTotal identifies a running total.
type modelTotal struct {
	tenant int
	hour   uint64
	boot   string
}

type usageModel struct {
	*ledgerCluster
	rng     *rand.Rand
	tenants []int
	totals  map[modelTotal]uint64
	// lastHour is the hour of the last write.
	lastHour uint64
	// hourlyOnly is true while the model writes the rows of a version before feature level 11.
	hourlyOnly bool

	reader  *ledgerNode
	packers [2]*ledgerNode
	// packing records which packers (tasks that merge usage into daily rows) are in the middle of a step. The reading field is true while
	// a read is in progress.
	packing [2]bool
	reading bool
	// delayed holds the writes that timed out while usage was being merged into daily rows. They may still be applied.
	delayed []func() error

	backup [][]*internalv1.BackupRecord
	mark   *internalv1.RecordsMark
}

func newUsageModel(t *testing.T, seed uint64) *usageModel {
	t.Helper()
	m := &usageModel{
		ledgerCluster: newLedgerCluster(t, "old", 33), rng: rand.New(rand.NewPCG(seed, 0)),
		tenants: []int{1, 2, 31, 32, 33}, totals: make(map[modelTotal]uint64),
	}
	require.NotEqual(t, usage.GroupOf(31), usage.GroupOf(32))
	m.reader = m.startNode()
	m.reader.before = func() {
		if m.rng.IntN(3) == 0 {
			m.pack(m.rng.IntN(2))
		}
	}
	for i := range m.packers {
		m.restartPacker(i)
	}
	m.hourlyOnly = true
	for range 200 { // more than one page of hourly rows
		m.write(m.hour() - m.rng.Uint64N(100))
	}
	m.hourlyOnly = false
	return m
}

// usageOfCount returns usage in which each field has a different value.
func usageOfCount(n uint64) *flotillav1.Usage {
	used := &flotillav1.Usage{}
	fields := used.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		used.ProtoReflect().Set(fields.Get(i), protoreflect.ValueOfUint64(n*uint64(i+1)))
	}
	return used
}

func (m *usageModel) step() {
	switch n := m.rng.IntN(100); {
	case n < 25:
		m.write(m.hour())
	case n < 35: // simulate writes that are late, or that come from a node with a wrong clock
		for range m.rng.IntN(20) {
			m.write(m.hour() + 30 - m.rng.Uint64N(100))
		}
	case n < 50:
		m.clock.move(time.Duration(m.rng.IntN(180)) * time.Minute)
	case n < 65:
		m.pack(m.rng.IntN(2))
	case n < 70:
		m.restartPacker(m.rng.IntN(2))
	case n < 75 && len(m.delayed) > 0:
		require.NoError(m.t, m.delayed[m.rng.IntN(len(m.delayed))]())
	case n < 80:
		m.backUp()
	default:
		m.read()
	}
}

// write increases some of an hour's running totals, and stores them in any row format.
func (m *usageModel) write(hour uint64) {
	m.lastHour = hour
	boot, form := fmt.Sprint("boot-", m.rng.IntN(3)), 0
	if !m.hourlyOnly {
		form = m.rng.IntN(8)
	}
	var older, rows []usage.Row
	for _, tenant := range m.tenants {
		key := modelTotal{tenant, hour, boot}
		row := usage.Row{Tenant: numbered(tenant), Hour: hour, Boot: boot, Usage: usageOfCount(m.totals[key])}
		if form > 2 {
			row.Batch = "all"
		} else if form > 0 {
			row.Batch = strconv.Itoa(tenant)
		}
		known, grows := m.totals[key] > 0, m.rng.IntN(2) == 0
		if grows {
			m.totals[key] += 1 + m.rng.Uint64N(1000)
		}
		if grows || known && row.Batch == "all" {
			if known {
				older = append(older, row)
			}
			row.Usage = usageOfCount(m.totals[key])
			rows = append(rows, row)
		}
	}
	require.NoError(m.t, m.WriteUsage(m.t.Context(), rows))
	if m.rng.IntN(5) == 0 { // simulate a delayed write of older totals, which the meter repairs by writing the totals again
		require.NoError(m.t, m.WriteUsage(m.t.Context(), older))
		require.NoError(m.t, m.WriteUsage(m.t.Context(), rows))
	}
}

// restartPacker replaces a packer, the task that merges usage into daily rows. The new packer may have a wrong clock, and its writes are
// subject to injected failures.
func (m *usageModel) restartPacker(i int) {
	n := m.startNode()
	n.skew = []time.Duration{0, 0, -5 * time.Hour, 100 * time.Hour}[m.rng.IntN(4)]
	n.before = func() {
		switch choice := m.rng.IntN(8); {
		case choice == 0:
			m.pack(1 - i)
		case choice == 1 && !m.reading:
			m.read()
		case choice == 2 && !m.reading:
			m.write(m.lastHour) // this hour's rows are likely to be the ones that the packer is merging
		}
	}
	n.onWrite = func(apply func() error) error {
		switch m.rng.IntN(8) {
		case 0:
			m.delayed = append(m.delayed, apply)
			return errInjected
		case 1:
			return cmp.Or(apply(), errInjected)
		}
		return apply()
	}
	m.packers[i] = n
}

// pack runs one step of a packer (the task that merges usage into daily rows), unless that packer is already in the middle of a step.
func (m *usageModel) pack(i int) {
	if m.packing[i] {
		return
	}
	m.packing[i] = true
	if m.rng.IntN(4) == 0 {
		m.restartPacker(i) // a packer scans the ledger only once per hour, unless it restarts
	}
	if _, err := m.packers[i].ForgetUsage(m.t.Context()); err != nil && !errors.Is(err, errInjected) {
		m.t.Error(err) // not Fatal, because reading a bill calls pack on another goroutine
	}
	m.packing[i] = false
}

// read checks one tenant's hourly usage and bill for a random period.
func (m *usageModel) read() {
	m.reading = true
	tenant, first := m.tenants[m.rng.IntN(len(m.tenants))], m.hour()-m.rng.Uint64N(150)
	last := first + m.rng.Uint64N(200)
	m.requireUsage(m.reader, tenant, numbered(tenant), first, last)
	page, _, err := m.reader.BillPresent(m.t.Context(), numbered(tenant).Number-1, 1, first, last)
	require.NoError(m.t, err)
	m.requireBill(page[0], first, last)
	m.reading = false
}

func (m *usageModel) expected(tenant int, first, last uint64) (byHour map[uint64]uint64, sum, entries uint64) {
	byHour = make(map[uint64]uint64)
	for key, n := range m.totals {
		if key.tenant == tenant && first <= key.hour && key.hour <= last {
			byHour[key.hour] += n
			sum, entries = sum+n, entries+1
		}
	}
	return byHour, sum, entries
}

func (m *usageModel) requireUsage(n *ledgerNode, tenant int, storedAs tenancy.TenantRef, first, last uint64) {
	m.t.Helper()
	hours, err := n.Usage(m.t.Context(), tenants.UsageSource{Tenant: storedAs}, first, last)
	require.NoError(m.t, err)
	got := make(map[uint64]uint64)
	for hour, used := range hours {
		got[hour] = used.GetRequests()
		require.True(m.t, proto.Equal(usageOfCount(got[hour]), used), used)
	}
	want, _, _ := m.expected(tenant, first, last)
	require.Equal(m.t, want, got, "tenant %d", tenant)
}

func (m *usageModel) requireBill(b usage.Billed, first, last uint64) {
	m.t.Helper()
	_, sum, entries := m.expected(int(b.Tenant.Number), first, last)
	require.True(m.t, proto.Equal(usageOfCount(sum), b.Total), "tenant %d: expected %d requests, got %v", b.Tenant.Number, sum, b.Total)
	require.Equal(m.t, entries, b.Entries)
}

// backUp takes an incremental backup, or sometimes a full one.
func (m *usageModel) backUp() {
	if m.rng.IntN(8) == 0 {
		m.backup, m.mark = nil, nil
	}
	m.reading = true
	parts, mark := readRecords(m.t, m.reader.Catalog, m.mark)
	m.backup, m.mark, m.reading = append(m.backup, parts...), mark, false
}

// requireRestored restores the backups into another cluster, and checks the usage there. That cluster already uses the numeric tenant IDs
// 1 and 2, so the restore must renumber the tenants that had those IDs.
func (m *usageModel) requireRestored() {
	m.t.Helper()
	m.backUp()
	const taken = 2
	to := newLedgerCluster(m.t, "new", taken)
	write := beginRestore(m.t, m.Catalog, to.Catalog)
	parts := slices.Concat(m.backup, m.backup[:1]) // older totals must not overwrite newer totals
	for i, part := range parts {
		write.Offset, write.End, write.Records, write.Last = uint64(i), uint64(i+1), part, i == len(parts)-1
		require.NoError(m.t, to.WriteRecords(m.t.Context(), write))
	}
	for _, tenant := range m.tenants {
		restored := numbered(tenant)
		if tenant <= taken {
			require.Empty(m.t, to.requests(tenant))
			restored.Number += 33
		}
		m.requireUsage(to.ledgerNode, tenant, restored, 0, 1<<31)
	}
	require.Equal(m.t, ledgerRows{daily: to.rows().daily}, to.rows())
}

// requireErased removes a tenant, and checks that its usage can be billed for 400 days and is then erased.
func (m *usageModel) requireErased() {
	m.t.Helper()
	gone := m.tenants[m.rng.IntN(len(m.tenants))]
	erase(m.t, m.Catalog, numbered(gone).ID)
	first, last := m.hour()-1000, m.hour()+1000
	present, _, err := m.BillPresent(m.t.Context(), 0, 100, first, last)
	require.NoError(m.t, err)
	removed, _, err := m.BillRemoved(m.t.Context(), 0, 100, first, last)
	require.NoError(m.t, err)
	require.Len(m.t, removed, 1)
	for _, b := range slices.Concat(present, removed) {
		m.requireBill(b, first, last)
	}

	m.clock.move(401 * 24 * time.Hour)
	m.maintain()
	for _, apply := range m.delayed {
		require.NoError(m.t, apply())
	}
	maps.DeleteFunc(m.totals, func(key modelTotal, _ uint64) bool { return key.tenant == gone })
	for _, tenant := range m.tenants {
		m.requireUsage(m.ledgerNode, tenant, numbered(tenant), 0, 1<<31)
	}
	require.Zero(m.t, m.rows().batches)
}

package catalog_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	catalogstore "github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// The bill for a deleted namespace's storage stays the same at every step of its removal. The usage is saved as one row per month, or as
// one row per hour if a version before feature level 9 deleted the namespace.
func TestUsageOutlivesTheNamespace(t *testing.T) {
	t.Parallel()
	t.Run("by month", func(t *testing.T) {
		t.Parallel()
		testUsageOutlives(t, false, 365*24*time.Hour, 13)
	})
	t.Run("by hour", func(t *testing.T) {
		t.Parallel()
		testUsageOutlives(t, true, 50*time.Hour, 52)
	})
}

func testUsageOutlives(t *testing.T, hourly bool, rest time.Duration, rowsMax uint64) {
	t.Helper()
	shards := shardstest.Start(t, prometheus.NewRegistry(), 2)
	shardstest.RaiseLevel(t, shards, 2)
	host := catalogtest.NewHost(shards)
	now := time.Now()
	catalogtest.New(t, host, 2)
	c, err := catalog.New(host, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return now }, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, c.CreateTenant(t.Context(), "acme"))
	_, err = c.CreateNamespaces(t.Context(), "acme", []string{"a"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	route, err := c.Route(t.Context(), "acme", "a")
	require.NoError(t, err)
	stored := func() (uint64, error) {
		now = now.Add(time.Minute)
		response, err := host.Query(t.Context(), route.Shard, route.Namespace, 0, &internalv1.StoredUsageRequest{
			EndHour: uint64(now.Unix())/3600 + 1, StartHour: uint64(now.Unix())/3600 - 1, NowMs: uint64(now.UnixMilli()),
		})
		if err != nil {
			return 0, err
		}
		sum := uint64(0)
		for _, hour := range response.(*internalv1.StoredUsageResponse).GetHours() { //nolint:forcetypeassert,errcheck // the request determines the response type
			sum += hour.GetByteSeconds()
		}
		return sum, nil
	}
	// The shard meters storage only once all its nodes support metering.
	require.Eventually(t, func() bool {
		_, err := host.Propose(t.Context(), route.Shard, "acme", &internalv1.Command{
			NamespaceId: uint64(route.Namespace), Epoch: route.Epoch,
			Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte("k"), Value: make([]byte, 999)}},
		})
		if err != nil {
			return false
		}
		sum, err := stored()
		return err == nil && sum > 0
	}, waitMax, waitTick)

	now = now.Add(rest)
	tenant, err := c.Tenant(t.Context(), "acme")
	require.NoError(t, err)
	// Query the whole period, some hours in the middle, and some hours before the namespace existed.
	last := uint64(now.Unix()) / 3600
	spans := [][2]uint64{{last - 9000, last}, {last - 40, last - 31}, {last - 9100, last - 9001}}
	billed := func() (sums []uint64) {
		for _, hours := range spans {
			page, _, err := c.BillPresent(t.Context(), tenant.Number-1, 1, hours[0], hours[1])
			require.NoError(t, err)
			sums = append(sums, page[0].Total.GetStoredByteSeconds())
		}
		return sums
	}
	marked{Catalog: c, t: t}.prepareBills()
	want := billed()
	require.Greater(t, want[0], want[1])
	require.Zero(t, want[1]%(10*3600))
	require.Positive(t, want[1])

	require.NoError(t, c.DeleteNamespaces(t.Context(), "acme", []string{"a"}))
	if hourly {
		putRecord(t, host, catalogstore.PurgeKey(route.Namespace), &internalv1.PurgeRecord{
			ShardId: uint64(route.Shard), Epoch: route.Epoch + 1, Tenant: "acme", TenantNumber: uint64(tenant.Number),
		})
	}
	require.Equal(t, want, billed(), "before the purge starts")
	purges, err := c.Purges(t.Context(), 10)
	require.NoError(t, err)
	require.Len(t, purges, 1)
	late := purges[0]
	late.Epoch = 0
	_, err = c.DropSlice(t.Context(), late, 1)
	require.Error(t, err)
	require.Equal(t, want, billed(), "while both the ledger and the shard have it")
	for more := true; more; {
		more, err = c.DropSlice(t.Context(), purges[0], 1)
		require.NoError(t, err)
	}
	_, err = c.DropSlice(t.Context(), purges[0], 1) // simulates a repeated purge after the data is gone
	require.NoError(t, err)
	require.Equal(t, want, billed(), "once the data is gone")
	require.NoError(t, c.Purged(t.Context(), purges[0]))
	require.Equal(t, want, billed())

	for i, span := range spans {
		hours, err := c.Usage(t.Context(), tenant.Usage, span[0], span[1])
		require.NoError(t, err)
		sum := uint64(0)
		for _, hour := range hours {
			sum += hour.GetStoredByteSeconds()
		}
		require.Equal(t, want[i], sum)
	}
	rows, err := host.Query(t.Context(), 1, tenancy.LedgerNamespace, 0, &flotillav1.RangeRequest{CountOnly: true})
	require.NoError(t, err)
	require.LessOrEqual(t, rows.(*flotillav1.RangeResponse).GetCount(), rowsMax) //nolint:forcetypeassert,errcheck // the request determines the response type
}

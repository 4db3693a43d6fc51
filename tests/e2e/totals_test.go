package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// totalsDelay is the time in which all nodes learn of a change in a tenant's totals.
const totalsDelay = 8 * time.Second

func TestTotalsSpanNamespacesAndSurviveARestart(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		dev := process.Dev(t, "--nodes", "3", "--data-shards", "2")
		client, value := dev.Client(t), make([]byte, 100_000)
		for _, name := range []string{"a", "b", "c"} {
			outputOfLine(t, dev.Home, "namespace create "+name)
			for range 10 {
				_, err := client.Namespace(name).Leases.Grant(t.Context(), time.Hour, nil)
				require.NoError(t, err)
			}
			_, err := client.Namespace(name).KV.Put(t.Context(), "k", value, nil)
			require.NoError(t, err)
		}
		outputOfLine(t, dev.Home, "tenant set-limits dev --limit total_stored_bytes_max=250000 --limit total_leases_max=25")
		dev.Stop(t)
		dev.Start(t, "--nodes", "3")

		ns := dev.Client(t).Namespace("a")
		for range 2 {
			_, err := ns.KV.Put(t.Context(), "k", value, nil)
			require.NoError(t, err, "an overwrite adds nothing")
			<-time.After(totalsDelay)
		}
		_, err := ns.KV.Put(t.Context(), "new", nil, nil)
		require.ErrorContains(t, err, "total_stored_bytes_max")
		_, err = ns.Leases.Grant(t.Context(), time.Hour, nil)
		require.ErrorContains(t, err, "total_leases_max")
		require.Regexp(t, `total_leases_max +30 +25 `, outputOfLine(t, dev.Home, "quota list"))

		outputOfLine(t, dev.Home, "kv delete k --namespace b")
		<-time.After(totalsDelay)
		_, err = ns.KV.Put(t.Context(), "new", nil, nil)
		require.NoError(t, err)
	})
}

func TestHistoryOverItsBudgetIsShortenedAndThenSlowed(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		dev := process.Dev(t, "--data-shards", "1")
		outputOfLine(t, dev.Home, "tenant set-limits dev --limit total_history_bytes_max=500000")
		kv := dev.Client(t).Namespace(dev.Info.Namespace).KV
		overwrite := func(times int) (last uint64) {
			for range times {
				response, err := kv.Put(t.Context(), "k", []byte(strings.Repeat("v", 40_000)), nil)
				require.NoError(t, err)
				last = response.Revision
			}
			return last
		}
		readable := func(revision uint64) bool {
			return dev.Home.Run(t, "kv", "get", "k", "--revision", fmt.Sprint(revision)).Code == 0
		}
		old := overwrite(9) - 1
		<-time.After(11 * time.Minute)
		require.True(t, readable(old), "history within the budget is kept")
		require.Regexp(t, `history_seconds +3600 +3600 `, outputOfLine(t, dev.Home, "quota list"))

		recent := overwrite(15) - 14
		<-time.After(2 * totalsDelay)
		require.False(t, readable(old))
		require.True(t, readable(recent), "the last ten minutes are always kept")
		require.Regexp(t, `history_seconds +6\d\d +3600 .*warning`, outputOfLine(t, dev.Home, "quota list"))

		began := time.Now()
		overwrite(4)
		require.Greater(t, time.Since(began), 5*time.Second)

		_, err := kv.Get(t.Context(), "k", &flotilla.GetOptions{Revision: 2})
		require.ErrorAs(t, err, new(*flotilla.CompactedError))
	})
}

// Renewing a TTL writes the key again, although the request contains only the ID of its lease.
func TestRenewingLongKeysCountsTowardTheByteRate(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		dev := process.Dev(t, "--data-shards", "1")
		ns := dev.Client(t).Namespace(dev.Info.Namespace)
		lease, err := ns.Leases.Grant(t.Context(), time.Hour, nil)
		require.NoError(t, err)
		var ids []int64
		for i := range 100 {
			key := fmt.Sprintf("%4000d", i)
			_, err := ns.KV.Put(t.Context(), key, nil, &flotilla.PutOptions{TTL: time.Hour})
			require.NoError(t, err)
			stored, err := ns.KV.Get(t.Context(), key, nil)
			require.NoError(t, err)
			ids = append(ids, stored.Lease)
		}
		outputOfLine(t, dev.Home, "tenant set-limits dev --limit bytes_per_second=100000 --limit bytes_burst=100000")
		<-time.After(totalsDelay)

		began := time.Now()
		for range 20 { // 80 seconds of the rate, of which a minute is allowed in advance
			_, err := ns.Leases.KeepAlive(t.Context(), ids...)
			require.NoError(t, err)
		}
		require.Greater(t, time.Since(began), 10*time.Second)

		began = time.Now()
		_, err = ns.Leases.KeepAlive(t.Context(), lease.ID)
		require.NoError(t, err)
		require.Less(t, time.Since(began), time.Second, "other leases are still renewed immediately")
		curlOf(dev).put(t, "/v1/kv/large", strings.Repeat("v", 100_000)).refused(t, http.StatusTooManyRequests, flotillav1.Reason_REASON_QUOTA_EXCEEDED)
	})
}

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestRewindRestoresEarlierKeyExpiryTimes(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"history", "backup"} {
		t.Run(source, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) { rewindDeadlines(t, source == "backup") })
		})
	}
}

func rewindDeadlines(t *testing.T, fromBackup bool) {
	t.Helper()
	if !fakeclock.Active() {
		t.Skip("measuring a TTL requires the fake clock")
	}
	dev, ctx, place := process.Dev(t), t.Context(), t.TempDir()
	ns := dev.Client(t).Namespace("default")
	put := func(key string, ttl time.Duration) int64 {
		succeeds(ns.KV.Put(ctx, key, nil, &flotilla.PutOptions{TTL: ttl}))(t)
		return succeeds(ns.KV.Get(ctx, key, nil))(t).Lease
	}
	keepsLease := map[string]bool{
		"untouched": true, "rewritten": true, "extended": true, "unshared": true,
		"deleted": false, "recreated": false, "revoked": false, "shortened": false, "permanent": false,
	}
	leases, deadline := map[string]int64{}, time.Now().Add(time.Minute)
	for key := range keepsLease {
		leases[key] = put(key, time.Minute)
	}
	put("extended", 5*time.Second)
	put("passed", 5*time.Second)
	succeeds(ns.KV.Put(ctx, "guest", nil, &flotilla.PutOptions{Lease: leases["unshared"]}))(t)
	target := fmt.Sprint("--revision ", planeOf(t, dev, dev, "dev/default", dev.Info.APIKey).put("marker", "", 0))
	if fromBackup {
		operate(t, dev, done, "backup create dev/default "+place)
		target = place
	}

	succeeds(ns.KV.ExtendTTL(ctx, "extended", &flotilla.ExtendTTLOptions{TTL: time.Until(deadline)}))(t)
	for _, key := range []string{"deleted", "recreated", "guest"} {
		operate(t, dev, done, "kv delete "+key)
	}
	succeeds(ns.Leases.Revoke(ctx, leases["revoked"]))(t)
	secondLife := put("recreated", time.Hour)
	put("rewritten", time.Hour)
	put("passed", time.Hour)
	put("shortened", time.Second)
	put("permanent", 0)
	<-time.After(20 * time.Second)
	operate(t, dev, done, "backup rewind dev/default "+target)

	_, err := ns.KV.Get(ctx, "passed", nil)
	require.ErrorIs(t, err, flotilla.ErrKeyNotFound)
	for key, keeps := range keepsLease {
		got, err := ns.KV.GetWithTTL(ctx, key)
		require.NoError(t, err, key)
		require.WithinRange(t, time.Now().Add(got.RemainingTTL), deadline.Add(-time.Second/4), deadline.Add(3*time.Second), key)
		require.Equal(t, keeps, got.Lease == leases[key], key)
		require.NotEqual(t, secondLife, got.Lease)
	}
	require.Equal(t, []time.Duration{0, 0}, succeeds(ns.Leases.KeepAlive(ctx, leases["revoked"], leases["shortened"]))(t))
	<-time.After(time.Until(deadline) + 5*time.Second)
	require.Len(t, planeOf(t, dev, dev, "dev/default", dev.Info.APIKey).values(0), 1)
}

func TestRewindDoesNotReleaseMessagesThatWaitForALeaseToExpire(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev, ctx := process.Dev(t), t.Context()
		ns := dev.Client(t).Namespace("default")
		changes := map[string]string{"removed": "remove-ttl removed", "shortened": "put shortened v --ttl 1m"}
		for key := range changes {
			operate(t, dev, done, "kv put --ttl 1h "+key+" v")
			succeeds(ns.Queue("q").Send(ctx, nil, &flotilla.SendOptions{AfterLease: succeeds(ns.KV.Get(ctx, key, nil))(t).Lease}))(t)
		}
		good := planeOf(t, dev, dev, "dev/default", dev.Info.APIKey).put("marker", "", 0)
		for _, change := range changes {
			operate(t, dev, done, "kv "+change)
		}
		operate(t, dev, done, fmt.Sprint("backup rewind dev/default --revision ", good))
		require.Empty(t, succeeds(ns.Queue("q").Peek(ctx, 10))(t))
		for key := range changes {
			got := succeeds(ns.KV.GetWithTTL(ctx, key))(t)
			require.InDelta(t, 60, got.RemainingTTL.Minutes(), 5, key)
			succeeds(ns.Leases.Revoke(ctx, got.Lease))(t)
		}
		require.Len(t, succeeds(ns.Queue("q").Peek(ctx, 10))(t), 2)
	})
}

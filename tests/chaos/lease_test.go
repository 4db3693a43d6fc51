package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	leasesPerRound = 40
	// keptTTL is the TTL of the leases that the client renews.
	keptTTL = 20 * time.Second
	// slowRestart is the threshold for a slow restart. If restarts take longer, the node is down so often that the client may be unable
	// to renew a lease within its TTL.
	slowRestart = keptTTL / 5
)

// grantedLease is a lease that has a key and is never renewed.
type grantedLease struct {
	id  int64
	key string
	ttl time.Duration
	// asked is the time at which the lease was requested. The lease must last at least its TTL from then.
	asked time.Time
}

// TestLeasesAcrossCrashes kills a node repeatedly. Renewed leases must survive. Other leases must last for their TTL, and expire on
// time once the node stays up.
func TestLeasesAcrossCrashes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		rounds := 2
		if process.Slow() {
			rounds = 30
		}
		random := rand.New(rand.NewPCG(process.Seed(t), 0))
		node := process.Dev(t)
		client := node.Client(t)
		ns := client.Namespace(node.Info.Namespace)

		held := make([]*flotilla.Lease, 20)
		for i := range held {
			held[i] = holdWithKey(t, ns, i)
		}
		var lastSlowRestart time.Time
		// On a busy machine, restarts can take so long that the client must give up its leases. Any other loss is a bug.
		checkHeld := func() {
			excused := time.Since(lastSlowRestart) < keptTTL
			for i, lease := range held {
				if err := lease.Err(); err != nil {
					require.ErrorContains(t, err, "could not be renewed in time")
					require.True(t, excused, "no recent restart was slow: %v", err)
					t.Log("replacing a lease after a slow restart")
					held[i] = holdWithKey(t, ns, i)
				}
			}
		}
		var granted []grantedLease
		for round := range rounds {
			granted = append(granted, grantMany(t, ns, round, random)...)
			stop := watchForEarlyEnds(t, ns.KV, granted)
			moment(random, 0, 1500*time.Millisecond)
			killed := time.Now()
			node.Kill(t)
			moment(random, 0, 500*time.Millisecond)
			node.Start(t)
			if time.Since(killed) > slowRestart {
				lastSlowRestart = time.Now()
			}
			moment(random, 0, 500*time.Millisecond)
			stop()
			checkHeld()
		}
		requireAllEnd(t, ns.KV, granted)
		checkHeld()
		for i := range held {
			_, err := ns.KV.Get(t.Context(), fmt.Sprintf("kept/%d", i), nil)
			require.NoError(t, err, "the key of a lease that was kept alive")
		}
	})
}

// holdWithKey grants a lease that the client keeps alive, and attaches the key kept/i to it.
func holdWithKey(t *testing.T, ns *flotilla.Namespace, i int) *flotilla.Lease {
	t.Helper()
	lease, err := ns.Leases.Hold(t.Context(), keptTTL, nil)
	require.NoError(t, err)
	_, err = ns.KV.Put(t.Context(), fmt.Sprintf("kept/%d", i), nil, &flotilla.PutOptions{Lease: lease.ID()})
	require.NoError(t, err)
	return lease
}

// grantMany grants leases concurrently and attaches a key to each.
func grantMany(t *testing.T, ns *flotilla.Namespace, round int, random *rand.Rand) []grantedLease {
	t.Helper()
	granted := make([]grantedLease, leasesPerRound)
	errs := make([]error, len(granted))
	var calls sync.WaitGroup
	for i := range granted {
		g := &granted[i]
		g.key, g.ttl = fmt.Sprintf("ends/%d-%d", round, i), time.Duration(1+random.IntN(4))*time.Second
		calls.Go(func() {
			g.asked = time.Now()
			lease, err := ns.Leases.Grant(t.Context(), g.ttl, nil)
			if err != nil {
				errs[i] = err
				return
			}
			g.id = lease.ID
			_, err = ns.KV.Put(t.Context(), g.key, nil, &flotilla.PutOptions{Lease: g.id})
			if errors.Is(err, flotilla.ErrLeaseNotFound) && time.Since(g.asked) > g.ttl {
				err = nil // on a busy machine, the lease may already have expired
			}
			errs[i] = err
		})
	}
	calls.Wait()
	require.NoError(t, errors.Join(errs...))
	return granted
}

// watchForEarlyEnds polls the keys, and fails if a key disappears before its lease's TTL has passed. Polling continues while
// the node is down.
func watchForEarlyEnds(t *testing.T, kv *flotilla.KV, granted []grantedLease) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for ctx.Err() == nil {
			left, err := keysLeft(ctx, kv)
			now := time.Now()
			if err != nil {
				continue // the node is down
			}
			for _, g := range granted {
				if !left[g.key] && now.Before(g.asked.Add(g.ttl)) {
					t.Errorf("%s is gone %s before the TTL of its lease has passed", g.key, g.asked.Add(g.ttl).Sub(now))
					return
				}
			}
		}
	})
	return func() {
		cancel()
		watcher.Wait()
	}
}

func keysLeft(ctx context.Context, kv *flotilla.KV) (map[string]bool, error) {
	left := make(map[string]bool)
	for found, err := range kv.Range(ctx, flotilla.Prefix("ends/"), &flotilla.RangeOptions{KeysOnly: true}) {
		if err != nil {
			return nil, err
		}
		left[found.Key] = true
	}
	return left, nil
}

// requireAllEnd waits for all leases to expire. The node is up, so that takes at most the longest TTL plus a second.
func requireAllEnd(t *testing.T, kv *flotilla.KV, granted []grantedLease) {
	t.Helper()
	var longest time.Duration
	for _, g := range granted {
		longest = max(longest, g.ttl)
	}
	started := time.Now()
	const slow = 5 * time.Second // margin for a machine that is busy with other tests
	require.Eventually(t, func() bool {
		left, err := keysLeft(t.Context(), kv)
		return err == nil && len(left) == 0
	}, longest+clockNoted+time.Second+slow, 20*time.Millisecond)
	t.Logf("the last of %d leases ended %s after the last start", len(granted), time.Since(started).Round(time.Millisecond))
}

// clockNoted is the maximum time by which killing the node can extend a lease. A kill loses the time that has passed since the shard's
// clock was last written to the Raft log.
const clockNoted = 5 * time.Second

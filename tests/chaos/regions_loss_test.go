package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// regionSeeds lists the default seeds. They cover the hardest case, in which the preferred region is cut off.
	regionSeeds = "1"
	// writePauseMax is the longest time for which the loss of a region may stop the writes of the other regions.
	writePauseMax = 5 * time.Second
	// regionOutage is longer than a lease's TTL, and longer than it takes to mark a node as dead.
	regionOutage = 20 * time.Second
	// leadersReturnMax is how long leadership may take to return to the preferred region after an outage. leadersStayFor is how
	// long the test then checks that it stays there.
	leadersReturnMax, leadersStayFor = 2 * time.Minute, 30 * time.Second
)

// TestAvailabilityInRegions kills or cuts off each region in turn, while `flotilla verify` calls all nodes:
//
//   - Clients in the other regions can write again within writePauseMax, and keep their 15 s leases.
//   - No acknowledged write is lost, and the verdict is "passed".
//   - The leaders return to the preferred region, and stay there.
//
// A seed selects the number of replicas, the order of the regions and the fault of each.
func TestAvailabilityInRegions(t *testing.T) {
	t.Parallel()
	runSchedules(t, cmp.Or(os.Getenv(availabilityVariable), regionSeeds), func(t *testing.T, seed uint64) bool {
		t.Helper()
		replicas := []int{3, 5}[seed/2%2]
		return t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
				inprocess.Test(t, func(t *testing.T) { runRegionSchedule(t, seed, replicas) })
			})
		})
	})
}

func runRegionSchedule(t *testing.T, seed uint64, replicas int) {
	t.Helper()
	if !fakeclock.Active() {
		t.Skip("it requires simulated disks")
	}
	t.Logf("to run it again: %s=%d go test -count 1 -run TestAvailabilityInRegions ./tests/chaos", availabilityVariable, seed)
	c := startRegionCluster(t, regionConfig{replicas: replicas, jitterPercent: 20})
	s := &regionSchedule{regionCluster: c, faults: &faultyCluster{Cluster: c.Cluster, t: t, random: rand.New(rand.NewPCG(seed, 0)), voters: replicas}}
	s.namespaces = []string{c.Info.Namespace, "second"} // one on each data shard
	require.NoError(t, c.Client(t, 0).CreateNamespaces(t.Context(), s.namespaces[1]))
	for _, i := range s.faults.random.Perm(len(regions)) {
		s.lose(regions[i], (seed+uint64(i))%2 == 0)
	}
}

// A regionSchedule is one run of TestAvailabilityInRegions.
type regionSchedule struct {
	*regionCluster
	faults     *faultyCluster
	namespaces []string
}

// lose kills or isolates a region, restores it, and checks the cluster's behavior during and after the outage.
func (s *regionSchedule) lose(lost string, killed bool) {
	t := s.t
	// `flotilla verify` connects to the nodes directly, not through the faulty network. It therefore also checks the responses of a
	// region that is cut off.
	home := process.NewHome(t).With("FLOTILLA_API_URL="+strings.Join(s.APIURLs(0), ","), "FLOTILLA_API_KEY="+s.Info.APIKey)
	verified := home.Begin(t, "", "verify", "--duration", (regionOutage + 15*time.Second).String(), "--rate", "150", "--history-dir", t.TempDir())
	var survivors []*survivor
	for _, region := range regions {
		for _, namespace := range s.namespaces {
			if region != lost {
				survivors = append(survivors, s.startSurvivor(region, lost, namespace))
			}
		}
	}
	<-time.After(s.faults.between(3*time.Second, 8*time.Second)) // any point between two lease renewals

	s.faults.logf("region %s is lost (killed: %t)", lost, killed)
	if killed {
		s.faults.cutPower(nodesIn(lost)...)
	} else {
		s.cutOff(lost)
	}
	<-time.After(regionOutage)

	s.faults.logf("region %s is back", lost)
	back := time.Now()
	s.restoreLinks()
	for _, node := range nodesIn(lost) {
		s.faults.launch(node)
	}
	result := verified()
	require.Zero(t, result.Code, "%s%s", result.Stdout, result.Stderr)
	s.requireLeadersReturn(back)
	for _, client := range survivors {
		require.NoError(t, client.finish(t.Context()), "a client in region %s", client.region)
		s.faults.logf("the longest pause between writes from region %s was %s", client.region, client.pause)
	}
}

func (s *regionSchedule) cutOff(lost string) {
	for _, other := range regions {
		if other != lost {
			s.setLinks(lost, other, faultnet.Condition{Cut: true})
			s.setLinks(other, lost, faultnet.Condition{Cut: true})
		}
	}
}

func (s *regionSchedule) requireLeadersReturn(back time.Time) {
	settled := func() bool { return s.isLedFrom(preferredRegion) && s.isSpread() }
	require.True(s.t, poll(leadersReturnMax-time.Since(back), settled), "the leaders do not return:\n%s", s.operate("placement", "status"))
	s.faults.logf("the leaders are back within %s", time.Since(back))
	// Check only that no leader is outside the preferred region. A check that every shard has a leader inside it could fail, because a
	// shard briefly has no leader during a transfer between the region's two nodes.
	require.False(s.t, poll(leadersStayFor, s.isLedFromElsewhere), "a leader has left the preferred region:\n%s", s.operate("placement", "status"))
}

func (s *regionSchedule) isLedFromElsewhere() bool {
	for node, region := range regionOfNode {
		if region == preferredRegion {
			continue
		}
		status := s.Status(node)
		require.NotNil(s.t, status, "n%d does not respond", node+1)
		for _, shard := range status.Shards {
			if shard.LeaderNode == status.NodeID {
				return true
			}
		}
	}
	return false
}

// A survivor simulates an application outside the failed region. It uses the SDK with default settings, holds a lease, and keeps writing.
type survivor struct {
	region string
	space  *flotilla.Namespace
	// lease is held by a client that makes no other calls, so the renewals themselves must fail over to a working node.
	lease *flotilla.Lease
	stop  func()

	// The writer goroutine sets these fields. Read them only after stop has returned.
	prefix  string
	written int
	pause   time.Duration
	err     error
}

func (s *regionSchedule) startSurvivor(region, lost, namespace string) *survivor {
	connect := func() *flotilla.Namespace {
		first := pick(s.faults.random, slices.Concat(nodesIn(region), nodesIn(lost))...)
		client, err := flotilla.New(flotilla.Config{URLs: s.APIURLs(first), APIKey: s.Info.APIKey, KeepURLOrder: true, DialContext: s.dialFrom(region)})
		require.NoError(s.t, err)
		s.t.Cleanup(func() { _ = client.Close() })
		return client.Namespace(namespace)
	}
	client := &survivor{region: region, space: connect(), prefix: fmt.Sprintf("%s/%s/", lost, region)}
	var err error
	client.lease, err = connect().Leases.Hold(s.t.Context(), heldTTL, nil)
	require.NoError(s.t, err)

	var writer sync.WaitGroup
	stopped := make(chan struct{})
	writer.Go(func() { client.err = client.write(s.t.Context(), stopped) })
	client.stop = sync.OnceFunc(func() {
		close(stopped)
		writer.Wait()
	})
	s.t.Cleanup(client.stop)
	return client
}

// write puts one new key after another, and fails at the first error.
func (c *survivor) write(ctx context.Context, stopped <-chan struct{}) error {
	for last := time.Now(); ; {
		if _, err := c.space.KV.Put(ctx, fmt.Sprint(c.prefix, c.written), nil, nil); err != nil {
			return fmt.Errorf("%s put: %w", time.Now().Format("15:04:05.000"), err)
		}
		c.written++
		c.pause, last = max(c.pause, time.Since(last)), time.Now()
		if c.pause > writePauseMax {
			return fmt.Errorf("%s writes paused for %s", time.Now().Format("15:04:05.000"), c.pause)
		}
		select {
		case <-stopped:
			return nil
		case <-time.After(callEvery / 2):
		}
	}
}

// finish stops the writer, and checks that the cluster has all of the survivor's writes and its lease.
func (c *survivor) finish(ctx context.Context) error {
	c.stop()
	if err := errors.Join(c.err, c.lease.Err(), c.lease.Revoke(ctx)); err != nil {
		return err
	}
	stored := 0
	for found, err := range c.space.KV.Range(ctx, flotilla.Prefix(c.prefix), nil) {
		if err != nil {
			return err
		}
		if stored++; found.Version != 1 {
			return fmt.Errorf("%s was written %d times", found.Key, found.Version)
		}
	}
	if stored != c.written {
		return fmt.Errorf("%d of %d acknowledged writes are stored", stored, c.written)
	}
	return nil
}

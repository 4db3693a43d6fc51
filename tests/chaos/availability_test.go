package chaos

import (
	"cmp"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

const (
	// availabilityVariable names the environment variable that selects which random sequences of faults to run. See runSchedules.
	availabilityVariable = "FLOTILLA_AVAILABILITY_SCHEDULES"
	availabilitySeeds    = "1,2,4,56"
	// recoveryMax is the period after a fault in which new calls may fail. observeFor is the period after that, in which calls are
	// checked.
	recoveryMax, observeFor = 10 * time.Second, 10 * time.Second
	// anyNodeMax is how long the cluster may take to route around one broken link without help from the client.
	anyNodeMax = 30 * time.Second
)

// TestAvailability injects faults one after another, and leaves them in place. Broken links and pauses affect only a minority
// of each shard's voters, so the cluster must keep serving SDK clients that know all nodes:
//
//   - Every call that starts recoveryMax or more after a fault succeeds, also from a new client.
//   - If one link or port is broken and nothing is slow, a write completes within recoveryMax. After anyNodeMax, each
//     node of the majority also serves a client that knows no other.
//   - No 15 s lease or lock is ever lost, watches deliver the writes, and a waiter gets a released lock.
//
// A seed selects the cluster's size and its faults. Goroutine scheduling varies, so a seed may need several runs to fail again.
func TestAvailability(t *testing.T) {
	t.Parallel()
	runSchedules(t, cmp.Or(os.Getenv(availabilityVariable), availabilitySeeds), runAvailabilitySchedule)
}

func runAvailabilitySchedule(t *testing.T, seed uint64) bool {
	t.Helper()
	nodes := []int{3, 3, 3, 5}[seed%4]
	return t.Run(fmt.Sprint(seed), func(t *testing.T) {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				if !fakeclock.Active() || !faultnet.Supported() {
					t.Skip("it requires simulated disks, and a loopback address for each node")
				}
				t.Logf("to run it again: %s=%d go test -count 1 -run 'TestAvailability$' ./tests/chaos", availabilityVariable, seed)
				c := startDegradedCluster(t, nodes, seed)
				for _, fault := range chooseLastingFaults(seed) {
					<-time.After(c.between(0, 5*time.Second)) // any point between two lease renewals
					c.logf("fault: %s", fault.name)
					before := c.breaks
					fault.inject(c)
					c.requireAvailable(before == 0 && c.breaks == 1 && !c.slow)
				}
				c.forEachTenant((*tenantLoad).handOverLock)
			})
		})
	})
}

// requireAvailable checks that the cluster serves clients after a fault. singleBreak means that this is the first fault to break links or
// ports, and that nothing is slow. In that case no call may fail, and each node of the majority must also serve a client that knows only
// that node.
func (c *degradedCluster) requireAvailable(singleBreak bool) {
	began := time.Now()
	c.forEachTenant(func(l *tenantLoad) error { return l.run(singleBreak) })
	c.forEachTenant(func(l *tenantLoad) error {
		for _, first := range c.minority {
			if err := l.callOnce(c.APIURLs(first)); err != nil {
				return fmt.Errorf("a new client that starts at n%d: %w", first+1, err)
			}
		}
		return nil
	})
	if !singleBreak {
		return
	}
	<-time.After(anyNodeMax - time.Since(began))
	c.forEachTenant(func(l *tenantLoad) error {
		for _, node := range c.majority {
			if err := l.callOnce(c.APIURLs(node)[:1]); err != nil {
				return fmt.Errorf("a client of only n%d: %w", node+1, err)
			}
		}
		return nil
	})
}

func TestFixedSeedsCoverEveryPersistentFault(t *testing.T) {
	covered := make(map[string]bool)
	for _, seed := range parseSeeds(t, availabilitySeeds) {
		for _, fault := range chooseLastingFaults(seed) {
			covered[fault.name] = true
		}
	}
	for _, fault := range lastingFaults {
		require.Contains(t, covered, fault.name)
	}
}

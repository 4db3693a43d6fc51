package host

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// largeValueBytes is the size from which a value makes gets pass through the gate.
	largeValueBytes = 32 << 10
	// gatedGets is the number of gets that pass through the gate after a large value.
	gatedGets = 1 << 16
)

// A readGate limits how many responses a tenant's reads build at once. A response counts toward the tenant's response buffer
// only once it is complete, and the garbage collector suspends goroutines that allocate quickly. Without the gate, thousands of
// reads could each hold megabytes that no limit counts yet.
type readGate struct {
	// width is the number of reads that pass freely, and the number of further reads of each tenant.
	width   int
	running atomic.Int64
	// getsLeft is positive while gets must pass through the gate. Gets of small values are too frequent to share a counter.
	getsLeft atomic.Int64

	mu    sync.Mutex
	lanes map[tenancy.TenantID]*readLane
}

// A readLane exists while a tenant has reads that did not pass freely.
type readLane struct {
	slots chan struct{}
	users int // guarded by readGate.mu
}

func newReadGate() *readGate {
	return &readGate{width: 2 * runtime.GOMAXPROCS(0), lanes: make(map[tenancy.TenantID]*readLane)}
}

// enter waits until a read may run. Unless it fails, its result must be passed to leave.
func (g *readGate) enter(ctx context.Context, tenant tenancy.TenantID) (*readLane, error) {
	if g.running.Add(1) <= int64(g.width) {
		return nil, nil
	}
	g.running.Add(-1)
	g.mu.Lock()
	lane := g.lanes[tenant]
	if lane == nil {
		lane = &readLane{slots: make(chan struct{}, g.width)}
		g.lanes[tenant] = lane
	}
	lane.users++
	g.mu.Unlock()
	select {
	case lane.slots <- struct{}{}:
		return lane, nil
	case <-ctx.Done():
		g.forget(tenant, lane)
		return nil, fmt.Errorf("wait for other reads: %w", ctx.Err())
	}
}

func (g *readGate) leave(tenant tenancy.TenantID, lane *readLane) {
	if lane == nil {
		g.running.Add(-1)
		return
	}
	<-lane.slots
	g.forget(tenant, lane)
}

func (g *readGate) forget(tenant tenancy.TenantID, lane *readLane) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if lane.users--; lane.users == 0 {
		delete(g.lanes, tenant)
	}
}

// gatesGet reports whether the next get must pass through the gate.
func (g *readGate) gatesGet() bool { return g.getsLeft.Load() > 0 && g.getsLeft.Add(-1) >= 0 }

// sawValue records the size of a value that a get has returned.
func (g *readGate) sawValue(bytes int) {
	if bytes >= largeValueBytes {
		g.getsLeft.Store(gatedGets)
	}
}

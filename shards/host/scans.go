package host

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// sharedFor is how long scans are paced after requests from two different tenants.
	sharedFor = 10 * time.Second
	// cpuWaitMax limits a scan's wait for a CPU slot, whose holder may be blocked on the disk.
	cpuWaitMax = 20 * time.Millisecond
	// yieldBurst is how far a slot may exceed its budget for yielding, which is half of its time. Without a budget,
	// scans would starve next to any busy thread.
	yieldBurst = 50 * time.Millisecond
)

// scanPacer keeps scans from delaying other tenants' short requests. Such a request passes through about ten
// goroutines. Each of them waits if scans occupy all of Go's threads, or until the kernel's next tick if its thread
// wakes up behind a scan. turns.Turns does not prevent that, because each page of a paginated scan is a short read.
//
// After its first interruption check, a scan therefore needs a CPU slot to reach the next one. At each check, it passes
// the slot on and yields its thread. A tenant that is alone on the node is not paced.
type scanPacer struct {
	slots chan cpuSlot
	yield func()

	seed maphash.Seed
	// last is the hash of the latest request's tenant. Scans are paced until sharedUntil, a shards.Moment.
	last        atomic.Uint64
	sharedUntil atomic.Int64
}

type cpuSlot struct {
	// balancedAt is when the time spent yielding will be back within the budget.
	balancedAt shards.Moment
}

func newScanPacer(cpus int) *scanPacer {
	p := &scanPacer{slots: make(chan cpuSlot, cpus), yield: yieldThread, seed: maphash.MakeSeed()}
	for range cpus {
		p.slots <- cpuSlot{balancedAt: shards.Now()}
	}
	return p
}

// observe records a request.
func (p *scanPacer) observe(tenant tenancy.TenantID) {
	if tenant == tenancy.SystemTenant {
		return
	}
	if hash := maphash.String(p.seed, string(tenant)); p.last.Load() != hash && p.last.Swap(hash) != 0 {
		p.sharedUntil.Store(int64(shards.Now()) + int64(sharedFor))
	}
}

// run runs a read, and paces it while several tenants are active.
func (p *scanPacer) run(interrupted func() error, read turns.ReadFunc) (proto.Message, error) {
	if until := p.sharedUntil.Load(); until == 0 || int64(shards.Now()) >= until {
		return read(interrupted)
	}
	scan := &pacedScan{pacer: p, interrupted: interrupted}
	defer scan.release()
	return read(scan.check)
}

type pacedScan struct {
	pacer       *scanPacer
	interrupted func() error
	slot        cpuSlot
	held        bool
}

func (s *pacedScan) check() error {
	s.release()
	if err := s.interrupted(); err != nil {
		return err
	}
	select {
	case s.slot = <-s.pacer.slots:
		s.held = true
	case <-time.After(cpuWaitMax):
		return nil
	}
	if began := shards.Now(); s.slot.balancedAt.Since(began) < yieldBurst {
		s.pacer.yield()
		s.slot.balancedAt = max(s.slot.balancedAt, began) + 2*(shards.Now()-began)
	}
	return nil
}

func (s *pacedScan) release() {
	if s.held {
		s.held = false
		s.pacer.slots <- s.slot
	}
}

package host

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/scheduling/yield"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// sharedFor is how long scans remain throttled after the node has seen requests from two different tenants.
	sharedFor = 10 * time.Second
	// cpuWaitMax limits how long a scan waits for a CPU slot. The limit is needed because the scan that holds the slot may be
	// blocked on the disk.
	cpuWaitMax = 20 * time.Millisecond
)

// scanPacer keeps scans, which are reads that visit many rows, from delaying other tenants' short requests. A short request
// passes through about ten goroutines. Each of those goroutines has to wait if scans occupy all of Go's threads. It also has to
// wait, until the kernel's next scheduler tick, if its thread wakes up on a CPU that is running a scan. The slots for long reads
// (turns.Turns) do not prevent this, because each page of a paginated scan is a short read.
//
// A scan periodically checks whether it has been interrupted. From its first check on, it may run only while it holds one of a
// limited number of CPU slots. At each check, it releases its slot, waits for a slot again, and yields its thread. A tenant's scans
// are not throttled while it is the only one that uses the node. Backups always are.
type scanPacer struct {
	slots chan cpuSlot
	yield func()

	seed maphash.Seed
	// last is a hash of the ID of the tenant that sent the latest request. sharedUntil is the time, as a shards.Moment, until
	// which scans are throttled.
	last        atomic.Uint64
	sharedUntil atomic.Int64
}

// cpuSlot is the right to scan. Its holders share a budget for yielding.
type cpuSlot struct{ budget yield.Budget }

func newScanPacer(cpus int) *scanPacer {
	p := &scanPacer{slots: make(chan cpuSlot, cpus), yield: yield.Thread, seed: maphash.MakeSeed()}
	for range cpus {
		p.slots <- cpuSlot{}
	}
	return p
}

// observe records which tenant sent a request. If the previous request came from a different tenant, scans are throttled for the
// next sharedFor.
func (p *scanPacer) observe(tenant tenancy.TenantID) {
	if tenant == tenancy.SystemTenant {
		return
	}
	if hash := maphash.String(p.seed, string(tenant)); p.last.Load() != hash && p.last.Swap(hash) != 0 {
		p.sharedUntil.Store(int64(shards.Now()) + int64(sharedFor))
	}
}

// shared reports whether several tenants have recently used the node.
func (p *scanPacer) shared() bool {
	until := p.sharedUntil.Load()
	return until != 0 && int64(shards.Now()) < until
}

// run calls a read function. While several tenants are active, it throttles the read as described at scanPacer.
func (p *scanPacer) run(interrupted func() error, read turns.ReadFunc) (proto.Message, error) {
	if !p.shared() {
		return read(interrupted)
	}
	return p.throttle(interrupted, read)
}

// throttle is like run, but throttles the read regardless of the number of active tenants.
func (p *scanPacer) throttle(interrupted func() error, read turns.ReadFunc) (proto.Message, error) {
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
	s.slot.budget.Spend(s.pacer.yield)
	return nil
}

func (s *pacedScan) release() {
	if s.held {
		s.held = false
		s.pacer.slots <- s.slot
	}
}

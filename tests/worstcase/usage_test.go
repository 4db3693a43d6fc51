package worstcase_test

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/shards/procedures/workgroup"
	"github.com/flotillakv/flotilla/shards/work"
)

// usage records the work that a test case has done.
type usage struct {
	// The `most` field maps each kind of step to the highest number of work units that it has used. The `total` field is the sum over all
	// log entries and reads.
	most  map[string]int
	total int
	// The `uncounted` field has an error message for each step that wrote far more bytes than the state machine's cost accounting
	// reported.
	uncounted map[string]string

	cpu, longest, longestExpiry time.Duration
	longestStep                 string
}

func newUsage() *usage { return &usage{most: map[string]int{}, uncounted: map[string]string{}} }

func (u *usage) record(step string, units int) { u.most[step] = max(u.most[step], units) }

func (u *usage) recordEntry(step string, cost work.Cost, skipped, batchBytes int, cpu time.Duration) {
	// Skipping a deleted row is much cheaper than looking one up.
	const skipsPerUnit = 8
	units := cost.Units() + skipped/skipsPerUnit
	u.record(step, units)
	u.total += units

	const rowOverhead, entryOverhead = 64, 4 << 10
	if batchBytes > 2*cost.WrittenBytes+rowOverhead*cost.Rows+entryOverhead || batchBytes > 2*work.RequestWrittenBytesMax {
		u.uncounted[step] = fmt.Sprintf("%s wrote a batch of %d bytes, and counted %+v", step, batchBytes, cost)
	}

	u.cpu += cpu
	if step == "ExpireLeases" {
		u.longestExpiry = max(u.longestExpiry, cpu)
	}
	if cpu > u.longest {
		u.longest, u.longestStep = cpu, step
	}
}

// observeProcedures records the work done for each timer and each item attached to a lease, until the returned function is called. It
// patches the state machine's global table of modules (procedures), so test cases cannot run in parallel.
func (s *shard) observeProcedures() (stop func()) {
	observed := func(run func(procedure.Tx, []byte), step func(name []byte) string) func(procedure.Tx, []byte) {
		return func(tx procedure.Tx, name []byte) {
			before := tx.Spent()
			run(tx, name)
			s.usage.record(step(name), tx.Spent()-before)
		}
	}
	var originals []procedure.Procedure
	for _, p := range machine.Procedures() {
		originals = append(originals, *p)
		lease := leaseStep(p)
		p.LeaseEnded = observed(p.LeaseEnded, func([]byte) string { return lease })
		p.Wake = observed(p.Wake, func(name []byte) string {
			kind, ok := p.DescribeTimer(name)
			if !ok {
				s.tb.Fatalf("the kind of timer %q is missing from the Timers of procedure %d", name, p.ID)
			}
			return timerStep(p, kind)
		})
	}
	return func() {
		for i, p := range machine.Procedures() {
			*p = originals[i]
		}
	}
}

var procedureNames = map[byte]string{
	lock.ID: "lock", queue.ID: "queue", schedule.ID: "schedule", registry.ID: "registry", workgroup.ID: "work group", rateLimitID: "rate limit",
	triggerID: "trigger",
}

func nameOf(p *procedure.Procedure) string {
	return cmp.Or(procedureNames[p.ID], strconv.Itoa(int(p.ID)))
}

func timerStep(p *procedure.Procedure, kind string) string { return nameOf(p) + " timer: " + kind }

func leaseStep(p *procedure.Procedure) string { return nameOf(p) + " lease" }

func stepOf(message protoreflect.MessageDescriptor) string {
	return strings.TrimSuffix(string(message.Name()), "Request")
}

// threadCPU returns the CPU time of the calling thread, which other processes do not inflate.
func threadCPU() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now); err != nil {
		panic(err)
	}
	return time.Duration(now.Nano())
}

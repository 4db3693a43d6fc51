package host

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardload"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// loadEvery is the time between measurements of the replicas' load. Disk usage costs more to measure, so only one replica's
	// usage is measured each time.
	loadEvery = 5 * time.Second
	// loadWindow is the time constant of the exponential moving average. Activity that is older than this contributes about a
	// third of the average.
	loadWindow = time.Minute
	// One in readSample reads is measured and attributed to its namespace, so that the others take no lock.
	readSample = 16
)

// totals has a replica's work since it replayed its log. The replay is not counted, because it is not caused by current traffic.
type totals struct {
	writes, reads, bytes, nanos, readBytes atomic.Int64
}

// applied adds a batch of applied entries, and the time that applying it took, to the totals.
func (w *totals) applied(batch engine.Batch, took time.Duration) {
	w.writes.Add(int64(batch.Commands))
	w.bytes.Add(int64(batch.Bytes))
	w.nanos.Add(int64(took))
}

// load converts a replica's work into rates per second.
type load struct {
	work totals

	// mu guards the fields below.
	mu        sync.Mutex
	since     time.Time // the time of the last measurement
	counted   [5]int64  // the work totals at the last measurement
	rates     [5]float64
	weight    float64 // the sum of the weights of all measurements so far, which grows from 0 toward 1
	diskBytes uint64
	busiest   busiest
}

// count records the commands that were applied, by namespace.
func (l *load) count(work []machine.Work) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range work {
		l.busiest.add(w.Namespace, shardload.Traffic{Writes: float64(w.Commands), WrittenBytes: float64(w.Bytes)})
	}
}

// countRead records query i of a batch, if it is sampled. Call it before the response is handed to the caller, who may modify it.
// Rejected queries and those of the system, such as the exports for a backup, are left out: moving the namespace would not help.
func (l *load) countRead(b *shards.QueryBatch, i int, response proto.Message, err error) {
	if rand.N(readSample) != 0 || err != nil || b.Tenant == tenancy.SystemTenant { //nolint:gosec // only a sample
		return
	}
	bytes := readSample * proto.Size(response)
	l.work.readBytes.Add(int64(bytes))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.busiest.add(b.Queries[i].Namespace, shardload.Traffic{Reads: readSample, ReadBytes: float64(bytes)})
}

// measure updates the moving averages. The first call only sets the baseline.
func (l *load) measure(now time.Time) {
	counts := [5]int64{l.work.writes.Load(), l.work.reads.Load(), l.work.bytes.Load(), l.work.nanos.Load(), l.work.readBytes.Load()}
	l.mu.Lock()
	defer l.mu.Unlock()
	passed := now.Sub(l.since)
	if !l.since.IsZero() && passed > 0 {
		part := 1 - math.Exp(-passed.Seconds()/loadWindow.Seconds())
		for i := range counts {
			l.rates[i] += part * (float64(counts[i]-l.counted[i])/passed.Seconds() - l.rates[i])
		}
		l.weight += part * (1 - l.weight)
		l.busiest.measure(passed.Seconds(), part)
	}
	l.busiest.restart()
	l.since, l.counted = now, counts
}

// report copies the measured rates and disk usage into its argument. The moving averages start at zero, so they are too low
// shortly after a start. Dividing them by the accumulated weight corrects that.
func (l *load) report(told *shards.Load) {
	l.mu.Lock()
	defer l.mu.Unlock()
	told.DiskBytes = l.diskBytes
	if l.weight > 0 {
		told.ReadBytes, told.Busiest = l.rates[4]/l.weight, l.busiest.report(l.weight)
		told.Writes, told.Reads, told.AppliedBytes = l.rates[0]/l.weight, l.rates[1]/l.weight, l.rates[2]/l.weight
		told.Applying = min(l.rates[3]/l.weight/float64(time.Second), 1)
	}
}

// measureLoads measures the load of all replicas, until ctx is done.
func (sv *serving) measureLoads(ctx context.Context) {
	ticker := time.NewTicker(loadEvery)
	defer ticker.Stop()
	for turn := 0; ; turn++ {
		running := sv.running()
		for _, s := range running {
			s.load.measure(time.Now())
		}
		if len(running) > 0 {
			running[turn%len(running)].measureDisk()
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func (s *shard) measureDisk() {
	if size, err := s.rows.DiskBytes(); err == nil { // after an error, the previous value is kept
		s.load.mu.Lock()
		s.load.diskBytes = size
		s.load.mu.Unlock()
	}
}

// Loads returns the load of this node's replicas, by shard.
func (sv *serving) Loads() []shards.Load {
	running := sv.running()
	list := make([]shards.Load, len(running))
	for i, s := range running {
		list[i] = shards.Load{Shard: s.id, Replica: s.replicaID, Leads: s.leads(), Applied: s.replica.AppliedIndex()}
		s.load.report(&list[i])
	}
	return list
}

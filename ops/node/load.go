package node

import (
	"context"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/ops/node/memory"
	"github.com/flotillakv/flotilla/placement"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

const (
	// CPU usage is sampled every cpuInterval, and smoothed over cpuWindow.
	cpuInterval = 5 * time.Second
	cpuWindow   = time.Minute
	// blockBytes is the unit of stat's block count on every file system.
	blockBytes = 512
	// sizeInterval is how often the size of the data directory and the limits are read. Both require many system calls.
	sizeInterval = 30 * time.Second
)

// loadMonitor measures this node's load, and fetches that of other nodes.
type loadMonitor struct {
	*localNode
	peers   *peerClient
	storage *storage
	scrubs  *scrubService
	routing *routing

	cluster *placement.Loads

	memoryLimit atomic.Uint64

	mu   sync.Mutex
	cpu  float64
	data uint64
}

// run samples the load until ctx is done.
func (m *loadMonitor) run(ctx context.Context) error {
	ticker := time.NewTicker(cpuInterval)
	defer ticker.Stop()
	var counted time.Time
	used, since := cpuTime(), time.Now()
	var cpuLimit float64
	weight := 0.0 // total weight of the samples, which approaches 1
	for {
		if time.Since(counted) >= sizeInterval {
			counted = time.Now()
			m.memoryLimit.Store(memory.Find().Least())
			cpuLimit = memory.CPULimit()
			size := sizeOf(ctx, m.dir.Path())
			m.mu.Lock()
			m.data = size
			m.mu.Unlock()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		before, passed := used, time.Since(since)
		used, since = cpuTime(), time.Now()
		busy := cpuShare(used-before, passed, cpuLimit)
		part := 1 - math.Exp(-passed.Seconds()/cpuWindow.Seconds())
		weight += part * (1 - weight)
		m.mu.Lock()
		m.cpu += part / weight * (busy - m.cpu)
		m.mu.Unlock()
	}
}

// cpuShare returns which part of the available CPU time was used. GOMAXPROCS does not reflect a container's limit, because the
// runtime rounds that up, and to at least two.
func cpuShare(used, passed time.Duration, limit float64) float64 {
	return min(used.Seconds()/passed.Seconds()/min(float64(cpuCount()), limit), 1)
}

// cpuCount returns the number of usable CPUs. Unless GOMAXPROCS is set, the CLI adds one spare thread.
func cpuCount() int {
	if _, chosen := os.LookupEnv("GOMAXPROCS"); chosen {
		return runtime.GOMAXPROCS(0)
	}
	return max(1, min(runtime.NumCPU(), runtime.GOMAXPROCS(0)-1))
}

// cpuTime returns the total CPU time of the process.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// sizeOf returns the disk space that a directory's files use. It skips files that disappear meanwhile.
func sizeOf(ctx context.Context, dir string) uint64 {
	var size uint64
	_ = filepath.WalkDir(dir, func(_ string, file fs.DirEntry, err error) error { // a partial result is good enough
		if ctx.Err() != nil {
			return fs.SkipAll
		}
		if err != nil || !file.Type().IsRegular() {
			return nil //nolint:nilerr // see above
		}
		if info, err := file.Info(); err == nil {
			if stat, ok := info.Sys().(*syscall.Stat_t); ok {
				size += uint64(stat.Blocks) * blockBytes
			}
		}
		return nil
	})
	return size
}

// residentBytes returns the resident memory of the process, or 0 if it is unavailable.
func residentBytes() uint64 {
	text, err := os.ReadFile("/proc/self/statm") // in pages: total, resident, ...
	fields := strings.Fields(string(text))
	if err != nil || len(fields) < 2 {
		return 0
	}
	pages, err := strconv.ParseUint(fields[1], 10, 64)
	if err != nil {
		return 0
	}
	return pages * uint64(os.Getpagesize())
}

// current returns this node's load and capacity.
func (m *loadMonitor) current() *internalv1.LoadResponse {
	load := &internalv1.LoadResponse{
		NodeId: m.id(), MemoryBytes: residentBytes(), MemoryLimitBytes: m.memoryLimit.Load(),
		DiskReserveBytes: m.cfg.Disk.WithDefaults().LowBytes,
		Calls:            &internalv1.CallCounts{ByShard: m.routing.router.CallCounts()},
	}
	sums := m.totals.Load().Report()
	load.Tenants, load.Shortage = sums.Sizes, sums.Shortage
	load.RoundTripMicros = make(map[string]uint64)
	for node, took := range m.peers.links.RoundTrips() {
		load.RoundTripMicros[node] = uint64(took.Microseconds())
	}
	if free, err := m.freeBytes(); err == nil {
		load.DiskFreeBytes = free
	}
	m.mu.Lock()
	load.Processor, load.DataBytes = m.cpu, m.data
	m.mu.Unlock()
	if m.storage.host != nil {
		load.Replicas = placement.ReplicaLoads(m.storage.host.Loads())
		load.CopyRefused = m.storage.host.CopyRefused()
		load.StoreDamaged = m.storage.host.Store().Damage() != nil
		load.Damage, load.ScrubbedMs = m.storage.repair.DataProblem(), uint64(max(m.scrubs.files.LastSuccess().UnixMilli(), 0))
	}
	return load
}

// of implements placement.LoadFunc.
func (m *loadMonitor) of(ctx context.Context, id string) (*internalv1.LoadResponse, error) {
	if id == m.id() {
		return m.current(), nil
	}
	return callPeer(m.peers, id, func(remote internalv1grpc.MembershipServiceClient) (*internalv1.LoadResponse, error) {
		return remote.Load(ctx, &internalv1.LoadRequest{})
	})
}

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
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/ops/memory"
	"github.com/flotillakv/flotilla/placement"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

const (
	// processorEvery is how often it is measured how busy the processors are, and processorWindow over how
	// long that is smoothed.
	processorEvery  = 5 * time.Second
	processorWindow = time.Minute
	// blockBytes is what stat counts in, whatever the file system does.
	blockBytes = 512
	// dataEvery is how often the files of the data directory are counted.
	dataEvery = 30 * time.Second
)

// loadMonitor measures this node's load, and fetches that of other nodes.
type loadMonitor struct {
	*localNode
	peers   *peerClient
	storage *storage
	scrubs  *scrubService

	cluster *placement.Loads

	mu        sync.Mutex
	processor float64
	data      uint64
}

// run measures the node until ctx ends.
func (m *loadMonitor) run(ctx context.Context) error {
	ticker := time.NewTicker(processorEvery)
	defer ticker.Stop()
	var counted time.Time
	used, since := processorTime(), time.Now()
	weight := 0.0 // of what was measured in all: it grows to 1
	for {
		if time.Since(counted) >= dataEvery {
			counted = time.Now()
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
		used, since = processorTime(), time.Now()
		busy := min(float64(used-before)/float64(passed)/float64(processors()), 1)
		part := 1 - math.Exp(-passed.Seconds()/processorWindow.Seconds())
		weight += part * (1 - weight)
		m.mu.Lock()
		m.processor += part / weight * (busy - m.processor)
		m.mu.Unlock()
	}
}

// processors is how many the process may use. It has Go run one thread more.
func processors() int {
	if _, chosen := os.LookupEnv("GOMAXPROCS"); chosen {
		return runtime.GOMAXPROCS(0)
	}
	return max(1, min(runtime.NumCPU(), runtime.GOMAXPROCS(0)-1))
}

// processorTime is how long the process has kept processors busy, all together.
func processorTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// sizeOf is what the files in a directory take. Those that go meanwhile are left out.
func sizeOf(ctx context.Context, dir string) uint64 {
	var size uint64
	_ = filepath.WalkDir(dir, func(_ string, file fs.DirEntry, err error) error { // what was found will do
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

// residentBytes is what the process has in memory; 0 where that cannot be read.
func residentBytes() uint64 {
	text, err := os.ReadFile("/proc/self/statm") // pages: all, resident, ...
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

// current is what the node has to do, and what room it has.
func (m *loadMonitor) current() *internalv1.LoadResponse {
	said := &internalv1.LoadResponse{
		NodeId: m.id(), MemoryBytes: residentBytes(), MemoryLimitBytes: memory.Find().Least(),
		DiskReserveBytes: m.cfg.Disk.WithDefaults().LowBytes,
	}
	if free, err := m.freeBytes(); err == nil {
		said.DiskFreeBytes = free
	}
	m.mu.Lock()
	said.Processor, said.DataBytes = m.processor, m.data
	m.mu.Unlock()
	if m.storage.host != nil {
		said.Replicas = placement.ReplicaLoads(m.storage.host.Loads())
		said.StoreDamaged = m.storage.host.Store().Damage() != nil
		said.Damage, said.ScrubbedMs = m.storage.dataProblem(), uint64(max(m.scrubs.files.LastSuccess().UnixMilli(), 0))
	}
	return said
}

// of implements placement.LoadFunc.
func (m *loadMonitor) of(ctx context.Context, id string) (*internalv1.LoadResponse, error) {
	if id == m.id() {
		return m.current(), nil
	}
	return askMember(m.peers, id, func(there internalv1grpc.MembershipServiceClient) (*internalv1.LoadResponse, error) {
		return there.Load(ctx, &internalv1.LoadRequest{})
	})
}

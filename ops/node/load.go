package node

import (
	"context"
	"fmt"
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

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/ops/memory"
	"github.com/flotillakv/flotilla/placement"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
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

// gauges are what the node measures of itself.
type gauges struct {
	mu        sync.Mutex
	processor float64
	data      uint64
}

// measure measures the node until ctx ends.
func (n *Node) measure(ctx context.Context) error {
	ticker := time.NewTicker(processorEvery)
	defer ticker.Stop()
	var counted time.Time
	used, since := processorTime(), time.Now()
	weight := 0.0 // of what was measured in all: it grows to 1
	for {
		if time.Since(counted) >= dataEvery {
			counted = time.Now()
			size := sizeOf(ctx, n.dir.Path())
			n.gauges.mu.Lock()
			n.gauges.data = size
			n.gauges.mu.Unlock()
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
		n.gauges.mu.Lock()
		n.gauges.processor += part / weight * (busy - n.gauges.processor)
		n.gauges.mu.Unlock()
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

// load is what the node has to do, and what room it has.
func (n *Node) load() *internalv1.LoadResponse {
	said := &internalv1.LoadResponse{
		NodeId: n.dir.Identity().NodeID, MemoryBytes: residentBytes(), MemoryLimitBytes: memory.Find().Least(),
		DiskReserveBytes: n.cfg.Disk.WithDefaults().LowBytes,
	}
	if free, err := n.freeBytes(); err == nil {
		said.DiskFreeBytes = free
	}
	n.gauges.mu.Lock()
	said.Processor, said.DataBytes = n.gauges.processor, n.gauges.data
	n.gauges.mu.Unlock()
	if n.host != nil {
		said.Replicas = placement.ReplicaLoads(n.host.Loads())
		said.StoreDamaged = n.host.Store().Damage() != nil
		said.Damage, said.ScrubbedMs = n.dataProblem(), uint64(max(n.scrubber.LastSuccess().UnixMilli(), 0))
	}
	return said
}

// Load implements internalv1grpc.MembershipServiceServer.
func (m *membership) Load(context.Context, *internalv1.LoadRequest) (*internalv1.LoadResponse, error) {
	return m.node.load(), nil
}

// ShortenLog implements internalv1grpc.MembershipServiceServer.
func (m *membership) ShortenLog(ctx context.Context, req *internalv1.ShortenLogRequest) (*internalv1.ShortenLogResponse, error) {
	done, err := m.node.shortenLog(ctx, shards.ShardID(req.GetShard()))
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return done, nil
}

func (n *Node) shortenLog(ctx context.Context, shard shards.ShardID) (*internalv1.ShortenLogResponse, error) {
	if n.host == nil {
		return nil, shards.ErrShardNotFound
	}
	done, err := n.host.ShortenLog(ctx, shard)
	if err != nil {
		return nil, err
	}
	return &internalv1.ShortenLogResponse{Replica: done.Replica, DurableIndex: done.Durable, Dropped: done.Dropped}, nil
}

// askMember asks another node something, as those do that meet.
func askMember[R any](n *Node, id string, ask func(internalv1grpc.MembershipServiceClient) (R, error)) (answer R, err error) {
	address := n.peerAddress(id)
	if address == "" {
		return answer, &shards.UnreachableError{Node: id}
	}
	conn, err := n.dialPeer(address)
	if err != nil {
		return answer, fmt.Errorf("connect to %s: %w", address, err)
	}
	defer func() { _ = conn.Close() }() // what it was for has been answered
	return ask(internalv1grpc.NewMembershipServiceClient(conn))
}

// loadOf implements placement.LoadFunc.
func (n *Node) loadOf(ctx context.Context, id string) (*internalv1.LoadResponse, error) {
	if id == n.dir.Identity().NodeID {
		return n.load(), nil
	}
	return askMember(n, id, func(there internalv1grpc.MembershipServiceClient) (*internalv1.LoadResponse, error) {
		return there.Load(ctx, &internalv1.LoadRequest{})
	})
}

// shortenLogOf has a node shorten its log of a shard.
func (n *Node) shortenLogOf(ctx context.Context, id string, shard shards.ShardID) (*internalv1.ShortenLogResponse, error) {
	if id == n.dir.Identity().NodeID {
		return n.shortenLog(ctx, shard)
	}
	return askMember(n, id, func(there internalv1grpc.MembershipServiceClient) (*internalv1.ShortenLogResponse, error) {
		return there.ShortenLog(ctx, &internalv1.ShortenLogRequest{Shard: uint64(shard)})
	})
}

package serve

import (
	"math"
	"runtime"
	"runtime/debug"
	"sync"

	"github.com/flotillakv/flotilla/ops/cli/internal/firstgc"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/ops/node/memory"
	"github.com/flotillakv/flotilla/shards/store"
)

// ballastBytes is the size of an allocation that the garbage collector counts, but that is never touched and so uses
// no physical memory. With it, a moderate GOGC gives a small heap a large headroom. Without it, GOGC would have to be in
// the thousands, and a sudden growth of the live heap would be multiplied by that.
const ballastBytes = 96 << 20

// TuneRuntime configures the Go runtime and the cache sizes for the nodes in this process, unless the operator has
// set them. Call the returned function after the nodes have stopped.
//
// GOGC=50 trades a little CPU time for memory. Most of a node's memory is outside the Go heap, which mainly holds
// short-lived requests. With a small heap, the collector would run ten times per second under load and delay requests
// each time. spaceCollections therefore adapts GOGC to the load, and trimIdleHeap releases the headroom afterwards.
//
// GOMAXPROCS is one more than the number of CPUs. The Go scheduler lets a busy goroutine run for up to 10 ms, which
// delays a short request at every goroutine it passes through. With a spare thread, the kernel schedules instead, and
// favors waiting threads sooner. On two CPUs, noisy neighbors then raise a quiet tenant's p99 by 2 to 2.6 times
// instead of 5, at no cost in throughput. Twice as many threads as CPUs achieved 2 times, but cost a tenth of the
// throughput of three nodes on one machine.
func TuneRuntime(env *term.Env, embedded *node.System, cfg *node.Config, nodes int) (end func()) {
	if embedded != nil {
		cfg.System = *embedded
		return func() {}
	}
	var ballast []byte
	var tuning sync.WaitGroup
	stop := make(chan struct{})
	if _, chosen := env.LookupEnv("GOGC"); !chosen {
		firstgc.Restore()
		debug.SetGCPercent(gcPercent)
		ballast = make([]byte, ballastBytes)
		tuning.Go(func() { trimIdleHeap(stop, readHeap, debug.FreeOSMemory) })
		headroomMax := min(headroomBytesMax, memory.Find().Least()/headroomPart)
		tuning.Go(func() { spaceCollections(stop, headroomMax, readHeap, debug.SetGCPercent) })
	}
	if _, chosen := env.LookupEnv("GOMAXPROCS"); !chosen {
		processors := runtime.GOMAXPROCS(0)
		cfg.Shards.LongReadsMax = max(1, processors-1)
		runtime.GOMAXPROCS(processors + 1)
	}
	tuneMemory(env, cfg, nodes, len(ballast))
	return func() {
		close(stop)
		tuning.Wait()
		runtime.KeepAlive(ballast)
	}
}

// Divisors of the available memory: 4 means a quarter. From 2 GiB, memtables and heads have their default sizes.
const (
	cachePart = 4
	// cachePartOfGo applies to a cache on the Go heap, where garbage can add another 50%.
	cachePartOfGo = 8
	headsPart     = 8
	// memTablePart applies to each of the three memtables.
	memTablePart = 16
	// reservePart covers threads, the binary, and cache fragmentation.
	reservePart = 8
	// goPartMin sets the minimum Go memory limit. With less, the process would mostly collect garbage.
	goPartMin = 4

	// partBytesMin is the minimum size of each part under very low limits.
	partBytesMin = 1 << 20
)

// tuneMemory divides the available memory among the nodes in this process, and logs the result. ballast counts toward
// the Go memory limit but uses no physical memory, so it is added to that limit.
func tuneMemory(env *term.Env, cfg *node.Config, nodes, ballast int) {
	limits, goLimit := memory.Find(), int64(math.MaxInt64)
	goMemLimit, _ := env.LookupEnv("GOMEMLIMIT")
	if goMemLimit != "" {
		goLimit = debug.SetMemoryLimit(-1) // reads the limit without changing it
	}
	about := []any{"memory_bytes", limits.Least()}
	// GOMEMLIMIT is only a target for the garbage collector, so it does not cause calls to be rejected.
	cfg.MemoryBytes = int64(min(limits.Least(), math.MaxInt64)) / int64(nodes)
	outsideGo := int64(0)
	if !cfg.GatewayOnly {
		cfg.Store = divideMemory(limits, goLimit, nodes, cfg.Store)
		about = append(about, "cache_bytes", cfg.Store.WithDefaults().CacheBytes)
		outsideGo = cfg.Store.WithDefaults().OffHeapBytes() * int64(nodes)
	}
	if goMemLimit == "" && limits.Contained() {
		goLimit = goMemory(limits, outsideGo)
	}
	if goLimit < math.MaxInt64-int64(ballast) {
		debug.SetMemoryLimit(goLimit + int64(ballast))
		about = append(about, "go_memory_limit_bytes", goLimit)
	}
	cfg.Log.Info("memory limits configured", about...)
}

// divideMemory returns the store's memory settings for each node, keeping an explicit cache size. goLimit is
// GOMEMLIMIT, or math.MaxInt64 if that is not set.
func divideMemory(limits memory.Limits, goLimit int64, nodes int, of store.Config) store.Config {
	least := int64(math.MaxInt64)
	if limits.Least() > 0 {
		least = int64(min(limits.Least(), math.MaxInt64))
	}
	part := func(of int64, by int) int64 { return max(of/int64(nodes)/int64(by), partBytesMin) }
	if usable := min(least, goLimit); of.CacheBytes == 0 && usable < math.MaxInt64 {
		by := cachePart
		if !store.OffHeap {
			by = cachePartOfGo
		}
		of.CacheBytes = part(usable, by)
	}
	usual := store.Config{}.WithDefaults()
	of.HeadBytes = min(usual.HeadBytes, part(least, headsPart))
	of.MemTableBytes = min(usual.MemTableBytes, uint64(part(least, memTablePart)))
	return of
}

// goMemory returns the Go memory limit for a container, so that garbage does not cause an OOM kill. others is the
// memory used outside the Go heap.
func goMemory(limits memory.Limits, others int64) int64 {
	all := int64(min(limits.Least(), math.MaxInt64))
	return max(all-all/reservePart-others, all/goPartMin)
}

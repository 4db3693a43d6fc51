package serve

import (
	"math"
	"runtime"
	"runtime/debug"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/memory"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/shards/store"
)

// ballastBytes is memory that the garbage collector counts, and that is never touched,
// so that none is taken for it. It is worth half as many bytes of garbage before each
// collection.
const ballastBytes = 96 << 20

// TuneRuntime sets Go's knobs, and the sizes of caches, as the nodes of this process need them, unless the operator
// has chosen.
//
// It trades a little time for memory: most of a node's memory is not Go's, and what is
// Go's is mostly requests that come and go, so garbage may take half as much as what is
// in use. Where that is little, the collector would run ten times a second under load,
// and keep requests waiting each time; the ballast makes that a few times.
//
// And Go may run one thread more than there
// are processors. Its scheduler lets whoever computes go on for up to 10 ms while
// short requests wait in line, at each of the goroutines that they pass; with a thread
// to spare the operating system decides, which is quicker to prefer the one that
// waited. On two processors that halves what a quiet tenant notices of loud ones (its
// p99 beside them is 2 to 2.6 times that alone, and was 5 times), and costs no throughput.
// Twice as many threads as processors would come to 2 times, but took a tenth of the
// throughput of three nodes on one machine.
//
// It is so until the function that it returns is called.
func TuneRuntime(env *term.Env, embedded *node.System, cfg *node.Config, nodes int) (end func()) {
	if embedded != nil {
		cfg.System = *embedded
		return func() {}
	}
	var ballast []byte
	if _, chosen := env.LookupEnv("GOGC"); !chosen {
		debug.SetGCPercent(50)
		ballast = make([]byte, ballastBytes)
	}
	if _, chosen := env.LookupEnv("GOMAXPROCS"); !chosen {
		processors := runtime.GOMAXPROCS(0)
		cfg.Shards.LongReadsMax = max(1, processors-1)
		runtime.GOMAXPROCS(processors + 1)
	}
	tuneMemory(env, cfg, nodes, len(ballast))
	return func() { runtime.KeepAlive(ballast) }
}

// Parts of the memory that the process may use, such as a quarter. On a machine of 2 GiB or more the memtables and
// the heads have their usual size.
const (
	cachePart = 4
	// cachePartOfGo is for a cache in Go's memory, where garbage may take half as much again.
	cachePartOfGo = 8
	headsPart     = 8
	// memTablePart is for each of three.
	memTablePart = 16
	// reservePart is for threads, the program itself, and what is lost between the blocks of the cache.
	reservePart = 8
	// goPartMin is what Go's memory may take in any case: with less it would do little but collect garbage.
	goPartMin = 4

	// partBytesMin is for limits that leave next to nothing.
	partBytesMin = 1 << 20
)

// tuneMemory has the nodes of this process use the memory that there is, and logs what they got. ballast is memory
// that Go counts and that takes no room.
func tuneMemory(env *term.Env, cfg *node.Config, nodes, ballast int) {
	limits, goLimit := memory.Find(), int64(math.MaxInt64)
	goMemLimit, _ := env.LookupEnv("GOMEMLIMIT")
	if goMemLimit != "" {
		goLimit = debug.SetMemoryLimit(-1) // which leaves it as Go has read it
	}
	about := []any{"memory_bytes", limits.Least()}
	outsideGo := int64(0)
	if !cfg.GatewayOnly {
		cfg.Store = divideMemory(limits, goLimit, nodes, cfg.Store)
		about = append(about, "cache_bytes", cfg.Store.WithDefaults().CacheBytes)
		outsideGo = cfg.Store.WithDefaults().OffHeapBytes() * int64(nodes)
	}
	if goMemLimit == "" && limits.Contained() {
		goLimit = goMemory(limits, outsideGo)
		debug.SetMemoryLimit(goLimit + int64(ballast))
	}
	if goLimit < math.MaxInt64 {
		about = append(about, "go_memory_limit_bytes", goLimit)
	}
	cfg.Log.Info("the node has its share of the memory", about...)
}

// divideMemory returns what the store of each node may take. A size of the cache that was chosen stays. goLimit is
// GOMEMLIMIT; math.MaxInt64 if there is none.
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

// goMemory returns what Go's memory may take in a container, so that its garbage does not have the container killed:
// what is left beside the memory that is not Go's.
func goMemory(limits memory.Limits, others int64) int64 {
	all := int64(min(limits.Least(), math.MaxInt64))
	return max(all-all/reservePart-others, all/goPartMin)
}

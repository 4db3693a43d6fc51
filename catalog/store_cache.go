package catalog

import (
	"fmt"
	"hash/maphash"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// cache holds decoded records by key, or that a record does not exist.
//
// K1: an entry that is not old is what the system namespace has, as far as the
// watch has shown it. What was read before a record's change must not be put in
// after it, so a reader passes the generation from before its read, and each
// change ends a generation, and notes that for its key. When changes were missed, all entries become old:
// they are kept for a time in which nothing newer can be read.
type cache struct {
	mu         sync.Mutex
	generation uint64
	// since is the generation in which the last gap in the watch was.
	since uint64
	// changedIn is the generation that the last change of a key began, by the key's hash. So changes of other records
	// hardly ever keep one from being put in.
	changedIn [1 << 14]uint64
	seed      maphash.Seed
	records   *simplelru.LRU[string, entry]
	// awaited are the records that somebody waits for to change: of namespaces, see Forget.
	awaited map[string]*awaited
	// written is the revision of the last change that this node made, which it does not forget again.
	written uint64
}

// awaited is a record that is waited for; changed is closed once it does.
type awaited struct {
	changed chan struct{}
	waiting int
}

type entry struct {
	value any // nil: the record does not exist
	// filled is the generation in which it was put in.
	filled uint64
	// revision is that of the change by which the watch has shown it; 0 if it was read.
	revision uint64
}

func newCache(max int) (*cache, error) {
	records, err := simplelru.NewLRU[string, entry](max, nil)
	if err != nil {
		return nil, fmt.Errorf("create a cache of %d catalog records: %w", max, err)
	}
	return &cache{seed: maphash.MakeSeed(), records: records, awaited: make(map[string]*awaited)}, nil
}

// cacheResult is what the cache knows of a record.
type cacheResult struct {
	value any
	// known tells that there is an entry, and old that changes of it may have
	// been missed.
	known, stale bool
	generation   uint64
}

// get returns what is cached under the key, and the present generation.
func (c *cache) get(key string) cacheResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.records.Get(key)
	return cacheResult{value: e.value, known: ok, stale: e.filled < c.since, generation: c.generation}
}

// fill adds what was read, unless the record may have changed since the generation.
func (c *cache) fill(key string, value any, generation uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if max(c.since, *c.lastChange(key)) <= generation {
		c.records.Add(key, entry{value: value, filled: generation})
	}
}

// lastChange needs mu.
func (c *cache) lastChange(key string) *uint64 {
	return &c.changedIn[maphash.String(c.seed, key)%uint64(len(c.changedIn))]
}

// drop forgets records that changed.
func (c *cache) drop(keys []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	for _, key := range keys {
		*c.lastChange(key) = c.generation
		c.records.Remove(key)
		c.wake(key)
	}
}

// forget has a record be read anew, though nothing is known to have changed.
func (c *cache) forget(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.records.Remove(key)
}

// wrote forgets records that this node has changed at a revision, unless the watch has shown them since. If not it
// will in an instant, to who waits for it.
func (c *cache) wrote(keys []string, revision uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	c.written = max(c.written, revision)
	for _, key := range keys {
		*c.lastChange(key) = c.generation
		if e, ok := c.records.Peek(key); ok && e.revision < revision {
			c.records.Remove(key)
		}
	}
}

// observe takes what the watch shows of a record that somebody waits for: so he need not read it. Others are forgotten.
func (c *cache) observe(key string, revision uint64, decode func() (any, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	*c.lastChange(key) = c.generation
	c.records.Remove(key)
	if c.awaited[key] == nil {
		return
	}
	if value, err := decode(); err == nil && revision >= c.written {
		c.records.Add(key, entry{value, c.generation, revision})
	}
	c.wake(key)
}

// wake needs mu.
func (c *cache) wake(key string) {
	if a := c.awaited[key]; a != nil {
		close(a.changed)
		delete(c.awaited, key)
	}
}

// await returns what is closed when a record is dropped, and how to say that nobody waits for it any more.
func (c *cache) await(key string) (changed <-chan struct{}, leave func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a := c.awaited[key]
	if a == nil {
		a = &awaited{changed: make(chan struct{})}
		c.awaited[key] = a
	}
	a.waiting++
	return a.changed, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if a.waiting--; a.waiting == 0 && c.awaited[key] == a {
			delete(c.awaited, key)
		}
	}
}

// markAllStale makes all entries old: there may have been changes that nobody tells.
func (c *cache) markAllStale() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	c.since = c.generation
}

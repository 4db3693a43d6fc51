package store

import (
	"hash/maphash"
	"sync"
)

// Cache holds decoded records by key, including negative entries.
//
// K1: an entry that is not stale matches the system namespace as of the watch's position. A value read before a
// change must not be inserted after it. Each change therefore starts a generation and records it for its key, and
// a reader passes the generation from before its read. After a gap in the watch, all entries become stale. They
// are kept as a fallback for outages.
type Cache struct {
	mu         sync.Mutex
	generation uint64
	// since is the generation of the last gap in the watch.
	since uint64
	// changedIn has the generation of each key's last change, indexed by hash, so that unrelated changes rarely
	// prevent a fill.
	changedIn [1 << 14]uint64
	seed      maphash.Seed
	records   *recordLRU
	// awaited has the namespace records that Forget is waiting on.
	awaited map[string]*awaited
	// written is the revision of this node's last write. Older watch events are not cached.
	written uint64
}

// awaited tracks the waiters for a record. changed is closed when the record changes.
type awaited struct {
	changed chan struct{}
	waiting int
}

type entry struct {
	value any // nil: the record does not exist
	// filled is the generation in which the entry was inserted.
	filled uint64
	// revision is the revision of the watch event that supplied the entry, or 0 if it was read.
	revision uint64
	// stale is set by markStale.
	stale bool
	// bytes is the memory that the entry uses. See EntryBytes.
	bytes uint32
}

// NewCache creates a cache that uses up to bytesMax of memory.
func NewCache(bytesMax int) *Cache {
	return &Cache{seed: maphash.MakeSeed(), records: newRecordLRU(bytesMax), awaited: make(map[string]*awaited)}
}

// CacheResult is the result of a cache lookup.
type CacheResult struct {
	Value any
	// Known is true if there is an entry, and stale if the watch may have missed changes to it.
	Known, stale bool
	Generation   uint64
}

// Get returns the entry for a key, and the current generation.
func (c *Cache) Get(key string) CacheResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.records.small.Get(key)
	if !ok {
		e, ok = c.records.large.Get(key)
	}
	return CacheResult{Value: e.value, Known: ok, stale: e.stale || e.filled < c.since, Generation: c.generation}
}

// Fill inserts a value, unless the record may have changed since the given generation.
func (c *Cache) Fill(key string, value any, generation uint64) {
	bytes := EntryBytes(key, value) // before locking, because measuring a large record would block all lookups
	c.mu.Lock()
	defer c.mu.Unlock()
	if max(c.since, *c.lastChange(key)) <= generation {
		c.records.add(key, entry{value: value, filled: generation, bytes: bytes})
	}
}

// Size returns the number of entries, and an estimate of their memory in bytes.
func (c *Cache) Size() (entries, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.records.small.Len() + c.records.large.Len(), c.records.bytes()
}

// lastChange requires mu to be held.
func (c *Cache) lastChange(key string) *uint64 {
	return &c.changedIn[maphash.String(c.seed, key)%uint64(len(c.changedIn))]
}

// markStale handles a write that may have changed records, and wakes their waiters. It keeps the entries, because such
// a write often signals an outage.
func (c *Cache) markStale(keys []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	for _, key := range keys {
		*c.lastChange(key) = c.generation
		if e, ok := c.records.peek(key); ok {
			e.stale = true
			c.records.add(key, e)
		}
		c.wake(key)
	}
}

// Forget evicts a record without recording a change.
func (c *Cache) Forget(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.records.remove(key)
}

// wrote evicts records that this node has written, unless the watch has already delivered that revision. Waiters
// are woken when it does.
func (c *Cache) wrote(keys []string, revision uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	c.written = max(c.written, revision)
	for _, key := range keys {
		*c.lastChange(key) = c.generation
		if e, ok := c.records.peek(key); ok && e.revision < revision {
			c.records.remove(key)
		}
	}
}

// Observe handles a watch event. If the record has waiters, it caches the new value to save them a read. Otherwise
// it evicts the record.
func (c *Cache) Observe(key string, revision uint64, decode func() (any, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	*c.lastChange(key) = c.generation
	c.records.remove(key)
	if c.awaited[key] == nil {
		return
	}
	if value, err := decode(); err == nil && revision >= c.written {
		c.records.add(key, entry{value: value, filled: c.generation, revision: revision, bytes: EntryBytes(key, value)})
	}
	c.wake(key)
}

// wake requires mu to be held.
func (c *Cache) wake(key string) {
	if a := c.awaited[key]; a != nil {
		close(a.changed)
		delete(c.awaited, key)
	}
}

// Await returns a channel that is closed when a record changes, and a function to stop waiting.
func (c *Cache) Await(key string) (changed <-chan struct{}, leave func()) {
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

// MarkAllStale is called after a gap in the watch.
func (c *Cache) MarkAllStale() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	c.since = c.generation
}

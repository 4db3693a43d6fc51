package store

import (
	"math"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/flotillakv/flotilla/placement/catalog/internal/heapsize"
)

const (
	// entryOverhead is the memory that an entry uses in the list and the map of an LRU.
	entryOverhead = 160
	// largeEntry is the size above which an entry is large. A typical tenant, API key or route is far smaller.
	largeEntry = 2 << 10
	// BytesPerEntry is the share of the limit that allows one more entry. The number of entries needs its own limit, because a
	// map does not shrink when many tiny entries give way to fewer, larger entries.
	BytesPerEntry = 512
)

// recordLRU holds entries up to a total size, and evicts the least recently used. It is not safe for concurrent use.
//
// Tenants control the size of some records, such as sessions and issuers. Large entries are therefore evicted first while they
// use more than a quarter of the limit. Otherwise, a few tenants could displace the routes and API keys that all others need
// during an outage of the system shard.
type recordLRU struct {
	bytesMax     int
	small, large sizeClass
}

// sizeClass holds either the small or the large entries.
type sizeClass struct {
	*simplelru.LRU[string, entry]
	bytes int
}

func newRecordLRU(bytesMax int) *recordLRU {
	l := &recordLRU{bytesMax: bytesMax}
	for _, class := range []*sizeClass{&l.small, &l.large} {
		removed := func(_ string, e entry) { class.bytes -= int(e.bytes) }
		class.LRU, _ = simplelru.NewLRU(max(bytesMax/BytesPerEntry, 1), removed) // fails only for sizes below 1
	}
	return l
}

// EntryBytes estimates the memory that caching a value uses.
func EntryBytes(key string, value any) uint32 {
	return uint32(min(entryOverhead+len(key)+heapsize.Of(value), math.MaxInt32))
}

func (l *recordLRU) peek(key string) (entry, bool) {
	if e, ok := l.small.Peek(key); ok {
		return e, true
	}
	return l.large.Peek(key)
}

// add inserts or replaces an entry, and evicts entries until the total is within the limit.
func (l *recordLRU) add(key string, e entry) {
	l.remove(key)
	class := &l.small
	if e.bytes > largeEntry {
		class = &l.large
	}
	class.Add(key, e)
	class.bytes += int(e.bytes)
	for l.bytes() > l.bytesMax {
		if l.large.bytes > l.bytesMax/4 {
			l.large.RemoveOldest()
		} else {
			l.small.RemoveOldest()
		}
	}
}

func (l *recordLRU) remove(key string) {
	if !l.small.Remove(key) {
		l.large.Remove(key)
	}
}

func (l *recordLRU) bytes() int { return l.small.bytes + l.large.bytes }

package store

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/internal/prefetch"
)

// recents tracks the keys that may have rows in the memtables. A lookup in a full memtable costs several times as much as a
// lookup in a table with a Bloom filter, and most keys that are looked up are not in any memtable. Lookups of keys that were not
// written recently therefore skip the memtables.
//
// Keys are recorded in generations. A flush seals the current generation before it starts, and drops the sealed generations when
// it succeeds. This gives the invariant:
//
//	If a key is in no generation, all of its committed rows are in tables.
//
// Dropping a namespace counts as a write to all of its keys, so the generation records the namespace's key prefix.
//
// The invariant has two requirements. First, a key must be added to a generation before it is committed. Second, a generation
// must not be sealed in the middle of a commit, or a flush could drop the commit's keys without having written its rows. The
// lock named committing ensures the second requirement.
type recents struct {
	seed      maphash.Seed
	keysBytes int // the size in bytes of each generation's Bloom filter

	committing sync.RWMutex // read-locked by commit, and write-locked by seal
	// generations is copy-on-write, oldest first. New keys are added to the last generation.
	generations atomic.Pointer[[]*recentKeys]
}

func newRecents(memTableBytes uint64) *recents {
	// This gives the filter about 32 bits per row for rows of 100 bytes, and more for larger rows.
	r := &recents{seed: maphash.MakeSeed(), keysBytes: max(int(memTableBytes/32), 4096)}
	r.generations.Store(&[]*recentKeys{newRecentKeys(r.keysBytes)})
	return r
}

func (r *recents) hash(prefix []byte) uint64 { return maphash.Bytes(r.seed, prefix) }

// commit adds a batch's keys and dropped namespaces to the current generation, and then calls the commit function. It returns
// the number of bytes that have been committed since the last seal.
func (r *recents) commit(entries []overlayEntry, dropped []droppedNamespace, bytes int, commit func() error) (int64, error) {
	r.committing.RLock()
	defer r.committing.RUnlock()
	present := r.current()
	for i := range entries {
		present.add(entries[i].hash)
	}
	for i := range dropped {
		present.add(r.hash(dropped[i][:]))
		present.drops.Store(true)
	}
	return present.bytes.Add(int64(bytes)), commit()
}

// current returns the generation to which new keys are added.
func (r *recents) current() *recentKeys {
	generations := *r.generations.Load()
	return generations[len(generations)-1]
}

// seal starts a new generation. It must be called before a flush starts.
func (r *recents) seal() {
	r.committing.Lock()
	defer r.committing.Unlock()
	old := *r.generations.Load()
	generations := make([]*recentKeys, len(old), len(old)+1)
	copy(generations, old)
	generations = append(generations, newRecentKeys(r.keysBytes))
	r.generations.Store(&generations)
}

// dropSealed drops the sealed generations. It is called when the flush that started after the last seal has succeeded.
func (r *recents) dropSealed() {
	old := *r.generations.Load()
	r.generations.Store(&[]*recentKeys{old[len(old)-1]})
}

// recentKeys is a Bloom filter of key hashes. All bits for a key are in the same word, so a lookup costs one CPU cache miss. It
// is safe for concurrent use.
type recentKeys struct {
	words []atomic.Uint64 // the length is a power of two
	bytes atomic.Int64    // bytes committed in this generation
	began time.Time       // when the previous generation was sealed
	// drops is set once the filter also contains the prefix of a dropped namespace.
	drops atomic.Bool
	// awaited is set if a writer is waiting for the flush of the previous generation. See Store.Congested.
	awaited atomic.Bool
}

func newRecentKeys(bytes int) *recentKeys {
	words := 1
	for words*8 < bytes {
		words *= 2
	}
	return &recentKeys{words: make([]atomic.Uint64, words), began: time.Now()}
}

// place returns the index of a hash's word, and the mask of its four bits in that word. The index and the mask come from
// different bits of the hash.
func (k *recentKeys) place(hash uint64) (word int, bits uint64) {
	bits = 1<<(hash&63) | 1<<(hash>>6&63) | 1<<(hash>>12&63) | 1<<(hash>>18&63)
	return int(hash>>24) & (len(k.words) - 1), bits
}

func (k *recentKeys) prefetch(hash uint64) {
	word, _ := k.place(hash)
	prefetch.Slice(k.words[word : word+1])
}

func (k *recentKeys) add(hash uint64) {
	word, bits := k.place(hash)
	if k.words[word].Load()&bits != bits {
		k.words[word].Or(bits)
	}
}

func (k *recentKeys) has(hash uint64) bool {
	word, bits := k.place(hash)
	return k.words[word].Load()&bits == bits
}

// lookups holds the iterators for point lookups in one consistent state of a shard.
type lookups struct {
	recent  []*recentKeys
	all     *pebble.Iterator
	flushed *pebble.Iterator // skips the memtables; nil until first needed
}

// newLookups opens lookups on the shard's current state.
func (sh *Shard) newLookups() (lookups, error) {
	options := sh.iterOptions()
	return sh.store.recents.lookups(func() (*pebble.Iterator, error) { return sh.newIter(&options) })
}

// lookups opens an iterator over the current state, and captures the generations that describe that state.
func (r *recents) lookups(open func() (*pebble.Iterator, error)) (lookups, error) {
	for {
		generations := r.generations.Load()
		all, err := open()
		if err != nil {
			return lookups{}, err
		}
		// Retry if the list of generations changed while the iterator was being opened. The iterator might see rows in a memtable
		// whose keys are only recorded in a new generation, and lookups would miss those rows. If the change only dropped a
		// generation, the retry is unnecessary but harmless.
		if r.generations.Load() == generations {
			return lookups{recent: *generations, all: all}, nil
		}
		if err := all.Close(); err != nil {
			return lookups{}, err
		}
	}
}

// iterator returns the iterator to use for looking up a key. It skips the memtables unless the key was written recently.
func (l *lookups) iterator(sh *Shard, prefix []byte, hash uint64) (*pebble.Iterator, error) {
	for _, keys := range l.recent {
		if keys.has(hash) || keys.drops.Load() && keys.has(sh.store.recents.hash(prefix[:namespaceBytes])) {
			return l.all, nil
		}
	}
	if l.flushed == nil {
		options := sh.iterOptions()
		options.OnlyReadGuaranteedDurable = true // this iterator sees the same state, but skips the memtables
		var err error
		if l.flushed, err = l.all.Clone(pebble.CloneOptions{IterOptions: &options}); err != nil {
			return nil, err
		}
	}
	return l.flushed, nil
}

func (l *lookups) close() error {
	if l.all == nil {
		return nil
	}
	err := l.all.Close()
	if l.flushed != nil {
		if closeErr := l.flushed.Close(); err == nil {
			err = closeErr
		}
	}
	*l = lookups{}
	return err
}

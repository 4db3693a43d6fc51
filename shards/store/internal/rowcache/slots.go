package rowcache

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"sync"

	"github.com/flotillakv/flotilla/shards/internal/prefetch"
)

// slots caches complete keys and values of up to slotBytesMax. Its memory is outside the Go heap, and grows and
// shrinks with the rows. At the limit, the oldest page is evicted. The index adds a few bytes per row.
//
// Each page has slots of one size class. A row that keeps about the same size is updated in place, and freed slots
// can always be reused.
//
// It is safe for concurrent use.
type slots struct {
	parts []slotsPart
	pages pagePool
}

const (
	// slotsPartsMax limits the number of separately locked parts of the cache. slotsPartPages is the minimum number of pages per
	// part. With fewer pages, rows of different size classes would keep evicting each other's pages.
	slotsPartsMax  = 64
	slotsPartPages = 160

	// PageBytes is the unit in which the cache allocates memory.
	PageBytes    = 64 << 10
	slotBytesMin = 64
	slotBytesMax = 16 << 10
	// slotSizes is the number of size classes, eight per power of two.
	slotSizes = 65

	// A slot's header has the hash (4 bytes), the key size (2) and the value size (2).
	slotHeaderBytes = 8
	// slotIsFree is stored in the key size field of a slot's header to mark the slot as free. The value size field then holds the
	// number of the next free slot in the page.
	slotIsFree = 1<<16 - 1
	noSlot     = 1<<16 - 1
	noPage     = -1
)

// slotsPart is one separately locked part. Its index is an open-addressing hash table of cells:
//
//	| 4 bytes of the hash | 0 if empty, or 1 + the slot's position (page and number) |
type slotsPart struct {
	sync.Mutex
	index     slotIndex
	rows      int
	freeIndex func()

	pool     *pagePool
	pages    []slotPage
	pagesMax int
	// open holds a linked list for each size class, of the pages that have free slots. Each element is the first page of its
	// list.
	open [slotSizes]int32
	// unused lists the pages whose memory was returned to the pool.
	unused []int32
	// hand is the number of the page that will be evicted next.
	hand int
}

type slotPage struct {
	memory       []byte
	next, before int32 // the neighbors in the list of pages with free slots (slotsPart.open)
	size         uint8 // the size class of the page's slots
	rows         uint16
	free         uint16 // the first slot in the page's list of free slots
	begun        uint16 // how many slots have ever been used; the others are uninitialized
}

// slotPlaces is the maximum number of slots in a page.
const slotPlaces = PageBytes / slotBytesMin

// newSlots returns a cache that grows to about the given size.
func newSlots(bytes int64) *slots {
	pages := bytes / PageBytes
	s := &slots{parts: make([]slotsPart, min(max(pages/slotsPartPages, 1), slotsPartsMax))}
	for i := range s.parts {
		p := &s.parts[i]
		p.pool, p.pagesMax = &s.pages, int(min(pages/int64(len(s.parts)), 1<<31/slotPlaces))
		p.reset()
	}
	return s
}

// PrefetchIndex starts loading the index cell of a key with the given hash.
func (s *slots) PrefetchIndex(hash uint64) {
	p := s.part(hash)
	p.Lock()
	defer p.Unlock()
	prefetch.Slice(p.index[(int(uint32(hash))&p.index.mask())*slotCellBytes:][:slotCellBytes])
}

// PrefetchRow starts loading the row with the given hash, if there is one. The CPU prefetches the rest of a long row by itself.
func (s *slots) PrefetchRow(hash uint64) {
	const bytesMax = 512
	p := s.part(hash)
	p.Lock()
	defer p.Unlock()
	mask := p.index.mask()
	for cell := int(uint32(hash)) & mask; p.index.at(cell) != 0; cell = (cell + 1) & mask {
		if uint32(p.index.at(cell)>>32) == uint32(hash) {
			row := p.slot(p.place(cell))
			prefetch.Slice(row[:min(len(row), bytesMax)])
			return
		}
	}
}

// get appends a row's value to b.
func (s *slots) get(b []byte, hash uint64, key []byte) ([]byte, bool) {
	p := s.part(hash)
	p.Lock()
	defer p.Unlock()
	if _, slot := p.find(uint32(hash), key); slot != nil {
		return append(b, slot.value()...), true
	}
	return b, false
}

// set inserts or replaces a row. The row's value is passed in two parts, which are concatenated. If a callback is given, set
// calls it while holding the lock, and writes nothing if it returns false.
func (s *slots) set(hash uint64, key, first, rest []byte, allowed func() bool) {
	p := s.part(hash)
	p.Lock()
	defer p.Unlock()
	if allowed != nil && !allowed() {
		return
	}
	size, class := slotHeaderBytes+len(key)+len(first)+len(rest), 0
	if size <= slotBytesMax {
		class = slotSize(size)
	}
	cell, slot := p.find(uint32(hash), key)
	if slot != nil && (size > slotBytesMax || p.pages[p.pageOf(cell)].size != uint8(class)) {
		p.remove(cell)
		slot = nil
	}
	if size > slotBytesMax || p.pagesMax == 0 {
		return
	}
	if slot == nil {
		slot = p.add(uint32(hash), class)
	}
	slot.write(uint32(hash), key, first, rest)
}

// Remove evicts a row, but only if its value starts with the given bytes. Pass nil to evict the row regardless of its value.
func (s *slots) Remove(hash uint64, key, first []byte) {
	p := s.part(hash)
	p.Lock()
	defer p.Unlock()
	if cell, slot := p.find(uint32(hash), key); slot != nil && bytes.HasPrefix(slot.value(), first) {
		p.remove(cell)
	}
}

// Close frees the memory. The cache stays empty afterwards.
func (s *slots) Close() {
	for i := range s.parts {
		p := &s.parts[i]
		p.Lock()
		p.freeIndex()
		p.reset()
		p.pagesMax = 0
		p.Unlock()
	}
	s.pages.close()
}

// Bytes returns the memory in use.
func (s *slots) Bytes() (sum int64) {
	for i := range s.parts {
		p := &s.parts[i]
		p.Lock()
		sum += int64(len(p.pages)-len(p.unused))*PageBytes + int64(len(p.index))
		p.Unlock()
	}
	return sum
}

func (s *slots) part(hash uint64) *slotsPart {
	i, _ := bits.Mul64(hash, uint64(len(s.parts))) // maps hashes uniformly to parts
	return &s.parts[i]
}

// slotSize returns the smallest size class that holds the given size.
func slotSize(bytes int) int {
	if bytes <= slotBytesMin {
		return 0
	}
	shift := bits.Len(uint(bytes-1)) - 4
	return (shift-3)*8 + (bytes-1)>>shift - 7
}

// slotBytes returns the slot size of a size class.
func slotBytes(size int) int {
	if size == 0 {
		return slotBytesMin
	}
	return (8 + (size-1)%8 + 1) << ((size-1)/8 + 3)
}

// slot holds a row, followed by padding.
type slot []byte

func (s slot) keyBytes() int   { return int(binary.LittleEndian.Uint16(s[4:])) }
func (s slot) valueBytes() int { return int(binary.LittleEndian.Uint16(s[6:])) }
func (s slot) hash() uint32    { return binary.LittleEndian.Uint32(s) }
func (s slot) isFree() bool    { return s.keyBytes() == slotIsFree }
func (s slot) value() []byte {
	at := slotHeaderBytes + s.keyBytes()
	return s[at : at+s.valueBytes()]
}

func (s slot) is(key []byte) bool {
	return s.keyBytes() == len(key) && bytes.Equal(s[slotHeaderBytes:slotHeaderBytes+len(key)], key)
}

func (s slot) write(hash uint32, key, first, rest []byte) {
	binary.LittleEndian.PutUint32(s, hash)
	binary.LittleEndian.PutUint16(s[4:], uint16(len(key)))
	binary.LittleEndian.PutUint16(s[6:], uint16(len(first)+len(rest)))
	at := slotHeaderBytes + copy(s[slotHeaderBytes:], key)
	at += copy(s[at:], first)
	copy(s[at:], rest)
}

// setFree marks the slot as free and links it to the next free slot.
func (s slot) setFree(next uint16) {
	binary.LittleEndian.PutUint16(s[4:], slotIsFree)
	binary.LittleEndian.PutUint16(s[6:], next)
}

// slotIndex is an array of cells whose length is a power of two.
type slotIndex []byte

const slotCellBytes = 8

func (x slotIndex) mask() int          { return len(x)/slotCellBytes - 1 }
func (x slotIndex) at(cell int) uint64 { return binary.LittleEndian.Uint64(x[cell*slotCellBytes:]) }
func (x slotIndex) set(cell int, row uint64) {
	binary.LittleEndian.PutUint64(x[cell*slotCellBytes:], row)
}

func (p *slotsPart) reset() {
	p.index, p.freeIndex, p.rows = make(slotIndex, 64*slotCellBytes), func() {}, 0
	p.pages, p.unused, p.hand = nil, nil, 0
	for i := range p.open {
		p.open[i] = noPage
	}
}

func (p *slotsPart) slot(page, number int) slot {
	of := &p.pages[page]
	bytes := slotBytes(int(of.size))
	return slot(of.memory[number*bytes : (number+1)*bytes])
}

// find returns a row's cell and slot. The slot is nil if the row is absent.
func (p *slotsPart) find(hash uint32, key []byte) (cell int, found slot) {
	mask := p.index.mask()
	for cell = int(hash) & mask; p.index.at(cell) != 0; cell = (cell + 1) & mask {
		if uint32(p.index.at(cell)>>32) == hash {
			if s := p.slot(p.place(cell)); s.is(key) {
				return cell, s
			}
		}
	}
	return cell, nil
}

func (p *slotsPart) place(cell int) (page, number int) {
	at := int(uint32(p.index.at(cell))) - 1
	return at / slotPlaces, at % slotPlaces
}

func (p *slotsPart) pageOf(cell int) int {
	page, _ := p.place(cell)
	return page
}

// add allocates a slot for a new row.
func (p *slotsPart) add(hash uint32, size int) slot {
	page := p.open[size]
	if page == noPage {
		page = p.newPage(size)
	}
	of := &p.pages[page]
	number := of.free
	if number == noSlot {
		number = of.begun
		of.begun++
	} else {
		of.free = uint16(p.slot(int(page), int(number)).valueBytes())
	}
	of.rows++
	if of.free == noSlot && int(of.begun) == PageBytes/slotBytes(size) {
		p.unlink(page)
	}
	if 4*p.rows >= 3*p.index.mask() {
		p.growIndex()
	}
	p.rows++
	p.put(uint64(hash)<<32 | uint64(int(page)*slotPlaces+int(number)+1))
	return p.slot(int(page), int(number))
}

// put inserts an index entry.
func (p *slotsPart) put(entry uint64) {
	mask := p.index.mask()
	cell := int(entry>>32) & mask
	for p.index.at(cell) != 0 {
		cell = (cell + 1) & mask
	}
	p.index.set(cell, entry)
}

func (p *slotsPart) growIndex() {
	old, free := p.index, p.freeIndex
	p.index, p.freeIndex = reserve(2 * len(old))
	for cell := range old.mask() + 1 {
		if row := old.at(cell); row != 0 {
			p.put(row)
		}
	}
	free()
}

// remove evicts the row that the given cell of the index points to.
func (p *slotsPart) remove(cell int) {
	page, number := p.place(cell)
	p.clearCell(cell)
	of := &p.pages[page]
	if of.free == noSlot && int(of.begun) == PageBytes/slotBytes(int(of.size)) { // the page was full, and now has a free slot again
		p.link(int32(page))
	}
	p.slot(page, number).setFree(of.free)
	of.free = uint16(number)
	of.rows--
	// Return an empty page to the pool, unless it is the only page with free slots in its size class. That page is kept for the
	// next row.
	if of.rows == 0 && (of.next != noPage || of.before != noPage) {
		p.unlink(int32(page))
		p.pool.put(of.memory)
		of.memory = nil
		p.unused = append(p.unused, int32(page))
	}
}

// clearCell empties a cell, and shifts later cells back to keep their probe sequences intact.
func (p *slotsPart) clearCell(cell int) {
	p.rows--
	mask := p.index.mask()
	for next := (cell + 1) & mask; p.index.at(next) != 0; next = (next + 1) & mask {
		home := int(p.index.at(next)>>32) & mask
		if (next-home)&mask >= (next-cell)&mask {
			p.index.set(cell, p.index.at(next))
			cell = next
		}
	}
	p.index.set(cell, 0)
}

// newPage allocates a page for a size class, evicting another page if the part is full.
func (p *slotsPart) newPage(size int) int32 {
	var page int32
	var memory []byte
	switch n := len(p.unused); {
	case n > 0:
		page, p.unused = p.unused[n-1], p.unused[:n-1]
		memory = p.pool.take()
	case len(p.pages) < p.pagesMax:
		page = int32(len(p.pages))
		p.pages = append(p.pages, slotPage{})
		memory = p.pool.take()
	default:
		page = int32(p.hand)
		p.hand = (p.hand + 1) % len(p.pages)
		p.empty(page)
		memory = p.pages[page].memory
	}
	p.pages[page] = slotPage{memory: memory, size: uint8(size), free: noSlot}
	p.link(page)
	return page
}

// empty evicts all rows of a page.
func (p *slotsPart) empty(page int32) {
	of := &p.pages[page]
	if of.free != noSlot || int(of.begun) < PageBytes/slotBytes(int(of.size)) {
		p.unlink(page)
	}
	for number := range int(of.begun) {
		s := p.slot(int(page), number)
		if s.isFree() {
			continue
		}
		entry, mask := uint64(s.hash())<<32|uint64(int(page)*slotPlaces+number+1), p.index.mask()
		cell := int(s.hash()) & mask
		for p.index.at(cell) != entry {
			cell = (cell + 1) & mask
		}
		p.clearCell(cell)
	}
}

func (p *slotsPart) link(page int32) {
	of := &p.pages[page]
	first := &p.open[of.size]
	of.next, of.before = *first, noPage
	if *first != noPage {
		p.pages[*first].before = page
	}
	*first = page
}

func (p *slotsPart) unlink(page int32) {
	of := &p.pages[page]
	if of.before == noPage {
		p.open[of.size] = of.next
	} else {
		p.pages[of.before].next = of.next
	}
	if of.next != noPage {
		p.pages[of.next].before = of.before
	}
}

package rowcache

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"sync"
)

// slots remembers rows: whole keys with their values, of any size up to slotBytesMax. Their memory
// is not Go's, grows with them up to its bound, and shrinks with them. When it is full, the
// page that was begun first makes room. An index of some bytes for each row comes on top.
//
// Rows lie in slots of a few dozen sizes, and slots of one size in pages, so that a row that is
// replaced by one of about its size stays where it is, and others leave no holes that
// nothing fits into.
//
// Safe for concurrent use: shards share it.
type slots struct {
	parts []slotsPart
	pages pagePool
}

const (
	// slotsPartsMax is among how many parts, each with a lock, rows are divided at most, and slotsPartPages how many pages a part
	// has then at least: with fewer, rows of many sizes would throw out each other's pages.
	slotsPartsMax  = 64
	slotsPartPages = 160

	PageBytes    = 64 << 10
	slotBytesMin = 64
	slotBytesMax = 16 << 10
	// slotSizes is how many there are: eight from each power of two to the next.
	slotSizes = 65

	// A slot begins with 4 bytes of the row's hash, 2 of the size of its key and 2 of its value's.
	slotHeaderBytes = 8
	// slotIsFree stands for the size of a key. The value's is then the next free slot of the page.
	slotIsFree = 1<<16 - 1
	noSlot     = 1<<16 - 1
	noPage     = -1
)

// slotsPart has an index, an open hash table of cells:
//
//	| 4 bytes of the hash | 0, or 1 + where the slot is: its page and its number there |
type slotsPart struct {
	sync.Mutex
	index     slotIndex
	rows      int
	freeIndex func()

	pool     *pagePool
	pages    []slotPage
	pagesMax int
	// open is the first page of each size that has free slots. They are linked.
	open [slotSizes]int32
	// unused are the numbers of pages whose memory was given back.
	unused []int32
	// hand is the page that makes room next.
	hand int
}

type slotPage struct {
	memory       []byte
	next, before int32 // of the same size, with free slots
	size         uint8 // which one
	rows         uint16
	free         uint16 // the first slot that was given up
	begun        uint16 // how many slots were in use ever; the others have nothing in them
}

// slotPlaces bounds the slots of a page.
const slotPlaces = PageBytes / slotBytesMin

// newSlots makes one that takes about so many bytes at most.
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

// set remembers a row whose value has two parts, in the place of what was there, if it is allowed to.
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

// Remove forgets a row, if its value begins so.
func (s *slots) Remove(hash uint64, key, first []byte) {
	p := s.part(hash)
	p.Lock()
	defer p.Unlock()
	if cell, slot := p.find(uint32(hash), key); slot != nil && bytes.HasPrefix(slot.value(), first) {
		p.remove(cell)
	}
}

// Close gives the memory back. Nothing is remembered then.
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

// Bytes is what the rows take.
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
	i, _ := bits.Mul64(hash, uint64(len(s.parts))) // as evenly as the hashes
	return &s.parts[i]
}

// slotSize returns the number of the smallest slot size that holds this many bytes.
func slotSize(bytes int) int {
	if bytes <= slotBytesMin {
		return 0
	}
	shift := bits.Len(uint(bytes-1)) - 4
	return (shift-3)*8 + (bytes-1)>>shift - 7
}

// slotBytes returns the bytes of a slot, given the number of its size.
func slotBytes(size int) int {
	if size == 0 {
		return slotBytesMin
	}
	return (8 + (size-1)%8 + 1) << ((size-1)/8 + 3)
}

// slot is a row, and maybe room behind it.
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

// setFree notes the next free one of the page.
func (s slot) setFree(next uint16) {
	binary.LittleEndian.PutUint16(s[4:], slotIsFree)
	binary.LittleEndian.PutUint16(s[6:], next)
}

// slotIndex is a power of two of cells.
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

// find returns a row's cell and slot, or no slot.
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

// add makes room for a row that is not there.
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

// put notes in the index where a row is.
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

// remove forgets the row of a cell.
func (p *slotsPart) remove(cell int) {
	page, number := p.place(cell)
	p.clearCell(cell)
	of := &p.pages[page]
	if of.free == noSlot && int(of.begun) == PageBytes/slotBytes(int(of.size)) { // it was full
		p.link(int32(page))
	}
	p.slot(page, number).setFree(of.free)
	of.free = uint16(number)
	of.rows--
	// The only page of a size stays, for the next row.
	if of.rows == 0 && (of.next != noPage || of.before != noPage) {
		p.unlink(int32(page))
		p.pool.put(of.memory)
		of.memory = nil
		p.unused = append(p.unused, int32(page))
	}
}

// clearCell empties a cell, and moves those behind it that are to be found by what was there.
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

// newPage begins a page of a size, in the place of another one if there is no room.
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

// empty forgets all rows of a page.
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

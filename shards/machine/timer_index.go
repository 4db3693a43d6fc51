package machine

import (
	"container/heap"
	"encoding/binary"
	"slices"

	"github.com/flotillakv/flotilla/tenancy"
)

// The timers of namespaces are also indexed by namespace, so that a tenant's due timers can be found without
// passing those of other tenants:
//
//	TableTimerIndex  shard  namespace id (8 B) | time (8 B) | procedure id (1 B) | name -> nothing
//
//	W3: unless ShardState.indexing_timers is set, the index has exactly one row for each timer of a namespace.
//
// A request or a timer counts a timer's two rows as one. Only a move, which writes little else, counts the index row too.

// swapTimerKey converts a key of TableTimers to the key of the same timer in TableTimerIndex, and back.
func swapTimerKey(key []byte) []byte {
	return slices.Concat(key[8:timerGroupBytes], key[:8], key[timerGroupBytes:])
}

// storeTimer writes a timer, and makes sure that it will be found when it is due.
func (m *Machine) storeTimer(b Batch, timer []byte) error {
	if err := b.SetRow(TableTimers, shardRows, timer, nil); err != nil {
		return err
	}
	if err := m.addToIndex(b, timer); err != nil {
		return err
	}
	return m.trackTimer(b, timer)
}

// deleteTimer deletes a timer, if it exists.
func (m *Machine) deleteTimer(b Batch, timer []byte) error {
	if err := b.DeleteRow(TableTimers, shardRows, timer); err != nil || !m.belongsInIndex(timer) {
		return err
	}
	return b.DeleteRow(TableTimerIndex, shardRows, swapTimerKey(timer))
}

func (m *Machine) belongsInIndex(timer []byte) bool {
	return !m.predatesTimerIndex() && !isSweep(timer)
}

// countIndexRow counts the index row of a timer that a move pauses or activates.
func (m *Machine) countIndexRow(timer []byte) {
	if !m.predatesTimerIndex() {
		m.meter.Write(len(timer))
	}
}

func (m *Machine) addToIndex(b Batch, timer []byte) error {
	if !m.belongsInIndex(timer) {
		return nil
	}
	m.firstTimers.add(timer)
	return b.SetRow(TableTimerIndex, shardRows, swapTimerKey(timer), nil)
}

// firstTimers remembers when each namespace's first timer on each clock is due. The times are lower bounds, which may differ between
// replicas. They are checked against the index before they affect a result, and that check does not count as work (R4).
type firstTimers struct {
	of map[namespaceClock]*firstTimer
	// waiting holds the entries that were not due when they were last checked, for each clock.
	waiting [2]firstTimerHeap
	// due holds the namespaces of all other entries.
	due tenantGroups
}

// namespaceClock identifies a namespace's timers on one clock. clock is an index of Machine.timers.
type namespaceClock struct {
	ns    tenancy.NamespaceID
	clock uint64
}

type firstTimer struct {
	namespaceClock
	atMS uint64
	// position is the index in the heap, or notWaiting.
	position int
}

const notWaiting = -1

// load reads the first index row of each namespace and clock.
func (f *firstTimers) load(rows Rows) error {
	for from := []byte(nil); ; {
		keys, err := keysIn(rows, TableTimerIndex, shardRows, from, nil, 1)
		if err != nil || len(keys) == 0 {
			return err
		}
		if len(keys[0]) < timerNameAt {
			return errBadTimer
		}
		f.add(swapTimerKey(keys[0]))
		_, from = turnRange(keys[0][:timerGroupBytes])
	}
}

func (f *firstTimers) add(timer []byte) {
	at := binary.BigEndian.Uint64(timer)
	key, atMS := namespaceClock{timerOwner(timer), at / calendar}, at&^calendar
	switch first := f.of[key]; {
	case first == nil:
		if f.of == nil {
			f.of = make(map[namespaceClock]*firstTimer)
		}
		f.of[key] = &firstTimer{namespaceClock: key, atMS: atMS}
		heap.Push(&f.waiting[key.clock], f.of[key])
	case atMS < first.atMS:
		if first.atMS = atMS; first.position != notWaiting {
			heap.Fix(&f.waiting[key.clock], first.position)
		}
	}
}

func (f *firstTimers) mayBeDue(key namespaceClock) bool {
	return f.of[key] != nil && f.of[key].position == notWaiting
}

// collectDueNamespaces makes firstTimers.due include every namespace that has a due timer.
func (m *Machine) collectDueNamespaces(rows Rows) error {
	for clock := range m.timers {
		for waiting := &m.firstTimers.waiting[clock]; len(*waiting) > 0 && (*waiting)[0].atMS <= m.reached(&m.timers[clock]); {
			first := (*waiting)[0]
			heap.Pop(waiting)
			due, err := m.dueTimersOf(rows, first.namespaceClock, 1)
			if err == nil && len(due) > 0 {
				err = m.addToGroups(rows, &m.firstTimers.due, first.ns)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// dueTimersOf returns the first due timers of a namespace on one clock. It requires collectDueNamespaces, and corrects the namespace's
// entry in firstTimers.
func (m *Machine) dueTimersOf(rows Rows, key namespaceClock, most int) (due [][]byte, err error) {
	f, line := &m.firstTimers, &m.timers[key.clock]
	if !f.mayBeDue(key) {
		return nil, nil
	}
	first := f.of[key]
	start := binary.BigEndian.AppendUint64(namespaceKey(key.ns), line.flag|first.atMS)
	_, end := turnRange(start)
	indexed, err := keysIn(rows, TableTimerIndex, shardRows, start, end, most)
	if err != nil {
		return nil, err
	}
	for i, row := range indexed {
		if len(row) < timerNameAt {
			return nil, errBadTimer
		}
		timer := swapTimerKey(row)
		_, atMS := m.queueOf(timer)
		if i == 0 {
			first.atMS = atMS
		}
		if atMS > m.reached(line) {
			break
		}
		due = append(due, timer)
	}
	switch {
	case len(due) > 0:
		return due, nil
	case len(indexed) > 0:
		heap.Push(&f.waiting[key.clock], first)
	default:
		delete(f.of, key)
	}
	if !f.mayBeDue(namespaceClock{key.ns, 1 - key.clock}) {
		f.due.remove(key.ns)
	}
	return nil, nil
}

// correctFirstTimers updates firstTimers after a command has fired timers. The next backlog would otherwise have to correct the
// entries of all the namespaces that have ever had a timer.
func (m *Machine) correctFirstTimers(rows Rows, spent backgroundWork) error {
	//tidy:order because each correction affects only its own namespace
	for ns := range spent {
		for clock := range uint64(len(m.timers)) {
			if _, err := m.dueTimersOf(rows, namespaceClock{ns, clock}, 1); err != nil {
				return err
			}
		}
	}
	return m.collectDueNamespaces(rows)
}

// firstTimerHeap implements heap.Interface, with the earliest time first.
type firstTimerHeap []*firstTimer

func (h firstTimerHeap) Len() int           { return len(h) }
func (h firstTimerHeap) Less(i, j int) bool { return h[i].atMS < h[j].atMS }

func (h firstTimerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].position, h[j].position = i, j
}

func (h *firstTimerHeap) Push(x any) {
	if first, ok := x.(*firstTimer); ok {
		first.position, *h = len(*h), append(*h, first)
	}
}

func (h *firstTimerHeap) Pop() any {
	last := (*h)[len(*h)-1]
	last.position, *h = notWaiting, slices.Delete(*h, len(*h)-1, len(*h))
	return last
}

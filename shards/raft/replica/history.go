package replica

import "sync"

// pastMax is the number of recent log entries for which a replica remembers its history hash (see machine.Machine.History).
const pastMax = 4096

// past holds a replica's history hash at each of its recent entries, so that two replicas can be compared at an index that both
// remember. It is safe for concurrent use.
type past struct {
	mu sync.Mutex
	// known is a ring buffer. The hash of entry i is at i % pastMax.
	known []uint64
	// first and last are the lowest and the highest index whose hashes are in the buffer. first is 0 if the buffer is empty.
	first, last uint64
}

// begin discards all hashes and starts over at index.
func (p *past) begin(index, history uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.first = 0
	p.add(index, history)
}

// add records the hash at an index. The caller holds mu. Raft's internal entries never reach the machine, so the indexes that
// were skipped get the previous hash.
func (p *past) add(index, history uint64) {
	if history == 0 {
		return
	}
	if p.known == nil {
		p.known = make([]uint64, pastMax)
	}
	if p.first == 0 || index-p.last >= pastMax {
		p.first, p.last = index, index
		p.known[index%pastMax] = history
		return
	}
	before := p.known[p.last%pastMax]
	for skipped := p.last + 1; skipped < index; skipped++ {
		p.known[skipped%pastMax] = before
	}
	p.known[index%pastMax] = history
	p.last = index
	p.first = max(p.first, index-min(index, pastMax-1))
}

// Known returns the first and last index for which HistoryAt has a hash. first is 0 if there is none.
func (r *Replica) Known() (first, last uint64) {
	r.past.mu.Lock()
	defer r.past.mu.Unlock()
	return r.past.first, r.past.last
}

// HistoryAt returns the replica's machine.History at an index, or 0 if it is unknown.
func (r *Replica) HistoryAt(index uint64) uint64 {
	p := &r.past
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.first == 0 || index < p.first || index > p.last {
		return 0
	}
	return p.known[index%pastMax]
}

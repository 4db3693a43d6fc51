package host

import (
	"maps"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards"
)

// followers records when a leader last heard from each replica, and how much of the log each has. The host tracks this itself,
// because the engine does not expose it, and notices a silent follower only after a whole election timeout.
// The zero value is ready to use.
type followers struct {
	mu    sync.Mutex
	heard map[uint64]time.Time
	// stored has the last log index that each replica has acknowledged in term.
	stored map[uint64]uint64
	term   uint64
}

// LeadsQuorum reports whether this node leads a shard and has recently heard from its followers. If so, a slow request is not
// caused by a lost leader, and the caller gains nothing by trying another replica.
func (l *leadership) LeadsQuorum(id shards.ShardID) bool {
	s, err := l.shard(id)
	return err == nil && s.leadsQuorum()
}

func (s *shard) leadsQuorum() bool {
	return s.leads() && !s.followers.anySilentSince(time.Now().Add(-s.silenceMax()))
}

// observe records a response to a heartbeat.
func (f *followers) observe(replica uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.heard == nil {
		f.heard = make(map[uint64]time.Time)
	}
	f.heard[replica] = time.Now()
}

// acknowledge records that a replica has stored the log up to an index.
func (f *followers) acknowledge(replica, term, index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stored == nil || term > f.term {
		f.stored, f.term = make(map[uint64]uint64), term
	}
	if term == f.term {
		f.stored[replica] = max(f.stored[replica], index)
	}
}

func (f *followers) hasStored(replica, index uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stored[replica] >= index
}

func (f *followers) respondedSince(replica uint64, since time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.heard[replica].Before(since)
}

func (f *followers) anySilentSince(since time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, heard := range f.heard {
		if heard.Before(since) {
			return true
		}
	}
	return false
}

func (f *followers) forgetSilentSince(since time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.heard, func(_ uint64, heard time.Time) bool { return heard.Before(since) })
}

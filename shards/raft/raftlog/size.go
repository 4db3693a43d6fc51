package raftlog

import (
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
)

// LiveBytes returns the size of the entries in all logs. It is 0 unless Factory created the logs.
func LiveBytes(db raftio.ILogDB) (bytes int64) {
	all, _ := db.(logs)
	for _, s := range all {
		s.mu.RLock()
		for _, needed := range s.index.needed {
			bytes += needed
		}
		s.mu.RUnlock()
	}
	return bytes
}

// Fitting returns how many of a replica's newest entries fit into the given size, and whether its log has older entries too.
func Fitting(db raftio.ILogDB, shard, replica uint64, bytes int64) (entries uint64, more bool) {
	all, ok := db.(logs)
	if !ok {
		return 0, false
	}
	s := all.of(shard)
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, p := range slices.Backward(s.index.of(replicaID{shard, replica}).places) {
		if bytes -= p.recordBytes(); bytes < 0 {
			return entries, true
		}
		entries++
	}
	return entries, false
}

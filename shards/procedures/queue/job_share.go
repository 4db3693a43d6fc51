package queue

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// When a namespace has too many finished jobs, the queue with the largest share loses its oldest. A busy queue therefore cannot
// evict the results of a quiet queue.
//
// That needs each queue's totals and a list of its batches. Batches are listed only while the namespace is over its limits, so
// most namespaces never pay for these rows, and batches from before feature level 13 need no migration.

// A share is one queue's part of the listed batches.
type share struct {
	queue string
	*internalv1.JobTotals
	// rank is the key of the queue's stored row in rankRows, or nil.
	rank    []byte
	changed bool
	// listed has the batches that this operation has listed. Tx.Next does not see their rows.
	listed []uint64
}

func shareKey(queue string) []byte { return append([]byte{shareRows}, queue...) }

func listedKey(queue string, number uint64) []byte {
	return procedure.NumberedKey(listedRows, queue, number, 0)
}

func (s *share) add(jobs int, bytes uint64) {
	s.Jobs += uint64(jobs)
	s.Bytes += bytes
	s.changed = true
}

// class measures a share by the limit that it uses more of. There are four classes per doubling, so that the class rarely changes.
// It is 0 only for an empty share.
func (s *share) class() byte {
	if s.GetJobs() == 0 {
		return 0
	}
	size := 4 * max(s.GetJobs(), s.GetBytes()/(finishedBytesMax/finishedJobsMax))
	exponent := bits.Len64(size) - 3
	return byte(4*uint64(exponent) + size>>exponent)
}

// rankKey sorts the largest shares first. It returns nil for an empty share.
func (s *share) rankKey() []byte {
	if s.GetJobs() == 0 {
		return nil
	}
	return append([]byte{rankRows, ^s.class()}, s.queue...)
}

func (f *finishedJobs) isListed(number uint64) bool { return number <= f.totals.GetListedBatch() }

func (f *finishedJobs) shareOf(queue string) *share {
	if i := slices.IndexFunc(f.shares, func(s *share) bool { return s.queue == queue }); i >= 0 {
		return f.shares[i]
	}
	s := &share{queue: queue, JobTotals: procedure.OrNew(procedure.ReadRow[internalv1.JobTotals](f.tx, shareKey(queue)))}
	s.rank = s.rankKey()
	f.shares = append(f.shares, s)
	return s
}

func (f *finishedJobs) saveShares() {
	for _, s := range f.shares {
		if !s.changed {
			continue
		}
		if rank := s.rankKey(); !slices.Equal(rank, s.rank) {
			if s.rank != nil {
				f.tx.DeleteRow(s.rank)
			}
			if rank != nil {
				f.tx.AddRow(rank, nil)
			}
		}
		if s.GetJobs() == 0 {
			f.tx.DeleteRow(shareKey(s.queue))
		} else {
			procedure.WriteRow(f.tx, shareKey(s.queue), s.JobTotals)
		}
	}
}

// evictFromLargest deletes about the given number of jobs if the namespace is over its limits. It first lists the newer batches.
func (f *finishedJobs) evictFromLargest(most int) {
	defer f.saveShares()
	// An operation adds at most one batch per job, so it catches up. A timer adds no jobs, and lists a whole slice.
	for listed := 0; f.overLimit() && !f.isListed(f.totals.GetLastBatch()); listed++ {
		if listed >= most && (f.added > 0 || procedure.SliceDone(f.tx)) {
			return
		}
		f.listNext()
	}
	ranks := []byte{rankRows}
	for evicted := 0; f.overLimit() && evicted < most; {
		// Each eviction shrinks one share, so the largest is loaded already, or is the next by its stored rank.
		if rank, _, ok := f.tx.Next(ranks, []byte{rankRows + 1}); ok {
			f.shareOf(string(rank[2:]))
			ranks = append(rank, 0)
		}
		if len(f.shares) == 0 {
			procedure.Fail(procedure.ErrBadRow)
		}
		largest := slices.MaxFunc(f.shares, func(a, b *share) int { return cmp.Compare(a.class(), b.class()) })
		evicted += max(f.deleteBatch(f.takeOldest(largest)), 1)
	}
}

// takeOldest returns the number of a share's oldest batch, or 0 if it finds none. This transaction may have deleted that batch already.
func (f *finishedJobs) takeOldest(s *share) (number uint64) {
	if key, _, ok := f.tx.Next(listedKey(s.queue, s.GetFirstBatch()), listedKey(s.queue, math.MaxUint64)); ok {
		number = binary.BigEndian.Uint64(key[len(key)-8:])
		s.FirstBatch, s.changed = number+1, true
	} else if len(s.listed) > 0 { // FirstBatch stays, because an earlier operation of the transaction may have listed older batches
		number, s.listed = s.listed[0], s.listed[1:]
	}
	return number
}

// listNext lists the oldest batch that is not listed yet.
func (f *finishedJobs) listNext() {
	number := max(f.totals.GetListedBatch()+1, f.totals.GetFirstBatch())
	f.totals.ListedBatch = number
	b := procedure.ReadRow[internalv1.JobBatch](f.tx, batchKey(number))
	if b == nil { // it has expired
		f.totals.ListedBatch = f.batchAfter(number) - 1
		return
	}
	f.tx.AddRow(listedKey(b.GetQueue(), number), nil)
	s := f.shareOf(b.GetQueue())
	s.add(len(b.GetIds()), b.GetBytes())
	s.listed = append(s.listed, number)
}

// batchAfter returns the number of the next batch that exists, or that the next new batch will get.
func (f *finishedJobs) batchAfter(number uint64) uint64 {
	if next, _, ok := f.tx.Next(batchKey(number+1), []byte{batchRows + 1}); ok {
		return binary.BigEndian.Uint64(next[1:])
	}
	// Tx.Next does not see the batches that the operations of this transaction have added. They have the last numbers.
	last := f.totals.GetLastBatch()
	for ; last > number; last-- {
		if _, added := f.tx.Row(batchKey(last)); !added {
			break
		}
	}
	return last + 1
}

// unlist removes a deleted batch from its queue's share.
func (f *finishedJobs) unlist(number uint64, b *internalv1.JobBatch) {
	f.tx.DeleteRow(listedKey(b.GetQueue(), number))
	s := f.shareOf(b.GetQueue())
	s.Jobs -= uint64(len(b.GetIds()))
	s.Bytes -= b.GetBytes()
	s.changed = true
}

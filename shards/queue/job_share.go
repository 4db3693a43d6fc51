package queue

import (
	"encoding/binary"
	"math/bits"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// When a namespace has too many finished jobs, the queue with the largest share loses its oldest. A busy queue therefore cannot
// evict the results of a quiet queue.
//
// That needs each queue's totals and a list of its batches. Batches are listed only while the namespace is over its limits, so
// most namespaces never pay for these rows, and batches from before levelJobShares need no migration.

// levelJobShares is the feature level from which evictions start with the largest queue, and not with the oldest job.
const levelJobShares = 13

// A share is one queue's part of the listed batches.
type share struct {
	queue string
	*internalv1.JobTotals
	// rank is the key of the queue's stored row in rankRows, or nil.
	rank []byte
}

func shareKey(queue string) []byte { return append([]byte{shareRows}, queue...) }

func listedKey(queue string, number uint64) []byte {
	return procedure.NumberedKey(listedRows, queue, number, 0)
}

func (s *share) add(jobs int, bytes uint64) {
	s.Jobs += uint64(jobs)
	s.Bytes += bytes
}

// rankKey sorts the largest shares first. A share is measured by the limit that it uses more of. It is rounded to four classes
// per doubling, so that the row rarely changes.
func (s *share) rankKey() []byte {
	if s.GetJobs() == 0 {
		return nil
	}
	size := 4 * max(s.GetJobs(), s.GetBytes()/(finishedBytesMax/finishedJobsMax))
	exponent := bits.Len64(size) - 3
	return append([]byte{rankRows, ^byte(4*uint64(exponent) + size>>exponent)}, s.queue...)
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
	f.shares = nil
}

// evictFromLargest deletes about the given number of jobs if the namespace is over its limits. It first lists the newer batches.
func (f *finishedJobs) evictFromLargest(most int) {
	// An operation adds at most one batch per job, so it catches up. A timer adds no jobs, and lists a whole slice.
	for listed := 0; f.overLimit() && !f.isListed(f.totals.GetLastBatch()); listed++ {
		if listed >= most && (f.added > 0 || procedure.SliceDone(f.tx)) {
			f.saveShares()
			return
		}
		f.listNext()
	}
	f.saveShares()
	for evicted := 0; f.overLimit() && evicted < most; f.saveShares() {
		rank, _, ok := f.tx.Next([]byte{rankRows}, []byte{rankRows + 1})
		if !ok {
			procedure.Fail(procedure.ErrBadRow)
		}
		s := f.shareOf(string(rank[2:]))
		oldest, _, ok := f.tx.Next(listedKey(s.queue, s.GetFirstBatch()), listedKey(s.queue, f.totals.GetLastBatch()+1))
		if !ok {
			procedure.Fail(procedure.ErrBadRow)
		}
		s.FirstBatch = binary.BigEndian.Uint64(oldest[len(oldest)-8:])
		evicted += max(f.deleteBatch(s.GetFirstBatch()), 1)
	}
}

// listNext lists the oldest batch that is not listed yet.
func (f *finishedJobs) listNext() {
	number := max(f.totals.GetListedBatch()+1, f.totals.GetFirstBatch())
	b := procedure.ReadRow[internalv1.JobBatch](f.tx, batchKey(number))
	if b == nil { // it has expired
		f.totals.ListedBatch = f.totals.GetLastBatch()
		if next, _, ok := f.tx.Next(batchKey(number), []byte{batchRows + 1}); ok {
			f.totals.ListedBatch = binary.BigEndian.Uint64(next[1:]) - 1
		}
		return
	}
	f.totals.ListedBatch = number
	f.tx.AddRow(listedKey(b.GetQueue(), number), nil)
	f.shareOf(b.GetQueue()).add(len(b.GetIds()), b.GetBytes())
}

// unlist removes a deleted batch from its queue's share.
func (f *finishedJobs) unlist(number uint64, b *internalv1.JobBatch) {
	f.tx.DeleteRow(listedKey(b.GetQueue(), number))
	s := f.shareOf(b.GetQueue())
	s.Jobs -= uint64(len(b.GetIds()))
	s.Bytes -= b.GetBytes()
}

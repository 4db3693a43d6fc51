package store

import (
	"bytes"
	"errors"
	"math"
	"slices"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store/internal/spans"
)

const (
	// surveyEvery is the number of deleted keys after which the neighbors of the last one are surveyed, up to the
	// surveyLiveKeys-th live key in each direction. Even the first scan of a range with many deletions is then cheap.
	surveyEvery    = 128
	surveyLiveKeys = 4
	// surveyRows is the number of rows after which a survey publishes its spans, and continues in a new view.
	surveyRows = 1 << 14
	// surveysMax limits a shard's waiting surveys. The oldest are dropped.
	surveysMax = 64
	// surveyWritesBytesMax limits the writes that are recorded during a survey. Beyond it, the result is discarded.
	surveyWritesBytesMax = 4 << 20
)

// A survey is a background scan of part of one table, whose only purpose is to find spans for the shard. Deletions request
// surveys. So do views, which cannot publish their own spans because they do not know what was written after they were opened.
type survey struct {
	kind         spanKind
	lower, upper []byte
	descending   bool
	// liveMax is the number of live rows at which the survey ends.
	liveMax int
}

// appendSurveysAround appends the surveys of both sides of a deleted key.
func appendSurveysAround(list []survey, prefix []byte) []survey {
	key, namespace := bytes.Clone(prefix), prefix[:namespaceBytes]
	lower := slices.Concat(namespace, []byte{byte(machine.TableVersions), sentinel})
	upper := slices.Concat(namespace, []byte{byte(machine.TableVersions + 1), sentinel})
	return append(list,
		survey{kind: noKeys, lower: key, upper: upper, liveMax: surveyLiveKeys},
		survey{kind: noKeys, lower: lower, upper: key, descending: true, liveMax: surveyLiveKeys})
}

// requestSurveys queues surveys, and starts the goroutine that runs them if necessary.
func (sh *Shard) requestSurveys(list ...survey) {
	if len(list) == 0 {
		return
	}
	s := sh.spans
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, list...)
	s.queue = s.queue[max(0, len(s.queue)-surveysMax):]
	if s.surveying || sh.store.acquire() != nil {
		return
	}
	s.surveying = true
	go func() {
		defer sh.store.release()
		for r := s.startSurvey(); r != nil; r = s.startSurvey() {
			s.finishSurvey(r, sh.runSurvey(r))
		}
	}()
}

// runningSurvey holds a survey's spans, and the writes that must be applied to them before they are published.
type runningSurvey struct {
	survey
	found spans.Set

	// shardSpans.mu guards the fields below.
	writes      []surveyWrite
	writesBytes int
	outdated    bool
	// adopted is nil until the scan has ended. It is closed when the result has been published or discarded.
	adopted chan struct{}
}

type surveyWrite struct {
	prefix  []byte
	rev     mvcc.Revision
	deletes bool
}

// startSurvey takes the next survey from the queue, and starts to record writes for it. It returns nil if the queue is empty.
func (s *shardSpans) startSurvey() *runningSurvey {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) == 0 {
		s.queue, s.surveying, s.running = nil, false, nil
		return nil
	}
	s.running, s.queue = &runningSurvey{survey: s.queue[0]}, s.queue[1:]
	return s.running
}

// runSurvey scans up to surveyRows rows, and queues the rest as another survey.
func (sh *Shard) runSurvey(r *runningSurvey) error {
	v := sh.NewView()
	v.surveyed = &r.found
	opened := skippingScan(v, r.kind, r.lower, r.upper, math.MaxUint64, r.descending)
	var s *scan
	var next func() bool
	switch {
	case r.kind == noRows:
		it := &rowIterator{opened}
		s, next = &it.scan, it.Next
	case r.descending:
		it := &versionsDown{scan: opened, at: math.MaxUint64}
		s, next = &it.scan, it.Next
	default:
		it := &versionIterator{scan: opened, at: math.MaxUint64}
		s, next = &it.scan, it.Next
	}
	for rows := 1; s.skip.live < r.liveMax && next(); rows++ {
		if rows >= surveyRows && s.skip.steps == 0 { // everything before the edge has been recorded
			rest, edge := r.survey, bytes.Clone(s.skip.edge)
			rest.lower, rest.upper = beyond(&spans.Span{Start: edge, End: edge}, r.lower, r.upper, r.descending)
			rest.liveMax -= s.skip.live
			sh.requestSurveys(rest)
			break
		}
	}
	return errors.Join(s.Close(), v.Close())
}

// finishSurvey publishes a survey's spans as soon as the shard has no writer, and waits for that. The result of a failed survey
// is discarded. Its error needs no handling, because the store is closing or has already reported the damage.
func (s *shardSpans) finishSurvey(r *runningSurvey, err error) {
	if err != nil || r.found.Bytes() == 0 {
		return
	}
	s.mu.Lock()
	r.adopted = make(chan struct{})
	s.adoptSurvey()
	s.mu.Unlock()
	<-r.adopted
}

// adoptSurvey publishes the spans of a finished survey, unless the shard has a writer. The caller must hold mu.
func (s *shardSpans) adoptSurvey() {
	r := s.running
	if r == nil || r.adopted == nil || s.writers > 0 {
		return
	}
	s.running = nil
	defer close(r.adopted)
	if r.outdated {
		return
	}
	// The survey may have seen the first of these writes. That is harmless, because the last write to each key decides.
	for _, w := range r.writes {
		if w.deletes {
			r.found.Deleted(w.prefix, uint64(w.rev))
		} else {
			r.found.Written(w.prefix)
		}
	}
	sets := s.current.Load().sets.clone()
	sets[r.kind].AddAll(&r.found)
	sets.trim(spanBytesMax)
	s.current.Store(&knownSpans{sets: sets.clone()})
}

// record remembers a committed batch's writes to the surveyed range.
func (r *runningSurvey) record(b *Batch) {
	const overhead = 48
	versions := machine.Table(r.lower[namespaceBytes]) == machine.TableVersions
	r.outdated = r.outdated || b.isDropped(r.lower)
	for i := 0; i < len(b.overlay.entries) && !r.outdated; i++ {
		e := &b.overlay.entries[i]
		onlyPurged := versions && e.rev == 0 && !e.imported
		if onlyPurged || bytes.Compare(e.prefix, r.lower) < 0 || bytes.Compare(e.prefix, r.upper) >= 0 {
			continue
		}
		deletes := e.deleted
		if versions {
			deletes = r.kind == noKeys && !e.imported && mvcc.IsTombstone(e.value)
		}
		r.writes = append(r.writes, surveyWrite{prefix: bytes.Clone(e.prefix), rev: e.rev, deletes: deletes})
		r.writesBytes += overhead + len(e.prefix)
		r.outdated = r.writesBytes > surveyWritesBytesMax
	}
}

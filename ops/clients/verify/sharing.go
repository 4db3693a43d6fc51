package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	sharedGroup      = "sharers"
	sharedPartitions = 6
	sharedTTL        = 6 * time.Second
)

// sharing checks work groups, with workers that repeatedly join and leave one group.
type sharing struct {
	*workerPool
	saw shareHistory
}

// shareHistory records which owner worked on each partition. Times are in nanoseconds since the start.
type shareHistory struct {
	shifts []shift
	writes []fencedWrite
	// left counts the partitions that were still unassigned at the end, although a worker was running.
	left int
}

// shift is a period during which one owner worked on a partition.
type shift struct {
	partition  int
	token      uint64
	begun, end int64
}

// fencedWrite is an acknowledged write to a partition's key.
type fencedWrite struct {
	partition       int
	token, revision uint64
}

// StartWorkGroups starts workers that join and leave a work group, and make fenced writes for their assigned partitions.
func StartWorkGroups(ctx context.Context, stage Stage) *Part {
	s := &sharing{workerPool: stage.workerPool()}
	return s.start(ctx, &Part{
		Name: "work-groups", needed: 11, unit: "writes", run: s.run, check: plainly(s.saw.check),
		count: func() int { return len(s.saw.writes) },
		stuck: func() string { return "the last worker was not assigned all partitions" },
		summary: func() string {
			return fmt.Sprintf("%d assignments, %d fenced writes", len(s.saw.shifts), len(s.saw.writes))
		},
		record: func(w io.Writer) {
			list(w, "shifts", s.saw.shifts)
			list(w, "fenced writes", s.saw.writes)
		},
	})
}

func (s *sharing) run(ctx context.Context) {
	var workers sync.WaitGroup
	for i, space := range s.spaces {
		random := s.newRand(500 + i)
		workers.Go(func() {
			for s.proceed(ctx, 2) {
				s.member(ctx, space, time.Duration(1+random.IntN(8))*time.Second)
				pacing.Sleep(ctx, time.Duration(random.IntN(500))*time.Millisecond)
			}
		})
	}
	workers.Wait()
	s.settle(ctx)
}

// member joins the group, works for the given duration, and then leaves.
func (s *sharing) member(ctx context.Context, space *flotilla.Namespace, stay time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, stay)
	defer cancel()
	defer context.AfterFunc(s.halted, cancel)()
	err := space.WorkGroups.Run(ctx, sharedGroup, &flotilla.WorkOptions{Partitions: sharedPartitions, TTL: sharedTTL}, func(ctx context.Context, p *flotilla.Partition) error {
		if err := s.work(ctx, space, p); err != nil {
			s.fail(fmt.Errorf("run a work group member: %w", err))
			<-ctx.Done()
		}
		return nil
	})
	if err != nil && !isTransient(err) {
		s.fail(fmt.Errorf("run a work group member: %w", err))
	}
}

// work repeatedly writes to the partition's key until ctx is canceled.
func (s *sharing) work(ctx context.Context, space *flotilla.Namespace, p *flotilla.Partition) error {
	begun := s.now()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.saw.shifts = append(s.saw.shifts, shift{p.Number, p.Token, begun, s.now()})
	}()
	for s.pace(ctx, 1); ctx.Err() == nil; s.pace(ctx, 1) {
		put, err := space.KV.Put(ctx, "shared/"+strconv.Itoa(p.Number), []byte(strconv.FormatUint(p.Token, 10)), &flotilla.PutOptions{Fence: p.Fence()})
		switch {
		case err == nil:
			s.mu.Lock()
			s.saw.writes = append(s.saw.writes, fencedWrite{p.Number, p.Token, put.Revision})
			s.mu.Unlock()
		case errors.Is(err, flotilla.ErrFencingTokenStale): // the SDK will notice the lost partition shortly, and cancel ctx
		case !isTransient(err):
			return err
		}
		pacing.Sleep(ctx, 150*time.Millisecond)
	}
	return nil
}

// settle runs a single worker, which must be assigned all partitions. It requires healthy nodes.
func (s *sharing) settle(ctx context.Context) {
	ctx, all := context.WithCancel(ctx)
	defer all()
	var has atomic.Int32
	err := s.spaces[0].WorkGroups.Run(ctx, sharedGroup, &flotilla.WorkOptions{TTL: sharedTTL}, func(ctx context.Context, p *flotilla.Partition) error {
		if has.Add(1) == sharedPartitions {
			all()
		}
		<-ctx.Done()
		return nil
	})
	if err != nil {
		s.fail(err)
	}
	s.saw.left = sharedPartitions - int(has.Load())
}

// check returns an error if a partition had no owner at the end or two owners at once, or if a former owner's write succeeded.
func (h *shareHistory) check() error {
	if h.left > 0 {
		return fmt.Errorf("%d partitions remain without an owner", h.left)
	}
	slices.SortFunc(h.shifts, func(a, b shift) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.begun, b.begun))
	})
	for i := 1; i < len(h.shifts); i++ {
		before, after := h.shifts[i-1], h.shifts[i]
		if before.partition == after.partition && (after.begun < before.end || after.token <= before.token) {
			return fmt.Errorf("partition %d had two owners at once, %d and %d", after.partition, before.token, after.token)
		}
	}
	slices.SortFunc(h.writes, func(a, b fencedWrite) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.revision, b.revision))
	})
	for i := 1; i < len(h.writes); i++ {
		if before, after := h.writes[i-1], h.writes[i]; before.partition == after.partition && after.token < before.token {
			return fmt.Errorf("former owner %d wrote to partition %d after owner %d", after.token, after.partition, before.token)
		}
	}
	return nil
}

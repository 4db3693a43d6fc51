package host

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/store"
)

// Checksums do not reveal rows that were already wrong when they were written, and the history covers only the entries that a
// replica has applied, not the rows that they produced. Each replica therefore compares its stored rows with those of the voters,
// one slice (a range of rows) at a time. A replica decides only whether its own rows are correct (decision 0013):
//
//  1. A slice is correct if a quorum has the same hash.
//  2. A slice that differs is compared again at a later index. If it still differs, the replica records a mismatch, which raises an alert.
//  3. The replica is outvoted if a quorum of other voters agrees on every slice of the shard. Otherwise it keeps serving.

// confirmAfter is how long a replica waits before it compares a differing slice again (step 2 above).
const confirmAfter = 5 * time.Second

// RowsDifferError reports a confirmed mismatch between this node's replica and others.
type RowsDifferError struct {
	Shard shards.ShardID
	// Outvoted reports whether a quorum of the other replicas agree with each other, which shows that this replica is the wrong
	// one.
	Outvoted bool
}

func (e *RowsDifferError) Error() string {
	if e.Outvoted {
		return fmt.Sprintf("the rows of shard %d differ from those of a quorum, so this replica is set aside and replaced", e.Shard)
	}
	return fmt.Sprintf("the rows of shard %d differ between replicas and no quorum agrees so far, so all replicas keep serving", e.Shard)
}

// RowBytes estimates the disk space of the rows that CompareRows would read.
func (in *integrity) RowBytes() (total int64) {
	for _, s := range in.running() {
		size, _ := s.rows.DiskBytes() // a closed store counts as empty
		total += int64(size)
	}
	return total
}

// CompareRows compares the rows of this node's replicas with those of the other voters. After each slice of rows, it calls the
// pace function with the number of bytes covered, as RowBytes counts them, so that the caller can throttle the comparison. It
// stops if that function returns an error. If the comparison of one shard fails, it continues with the remaining shards. The
// result includes a *RowsDifferError for each mismatch.
func (in *integrity) CompareRows(ctx context.Context, leaders Proposer, pace func(bytes int) error) error {
	if in.cfg.Ask == nil {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	list := in.running()
	// The random order lets a node that restarts often still cover all shards.
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	var errs []error
	for _, s := range list {
		if damage := in.Store().Damage(); damage != nil {
			return damage
		}
		c := rowComparison{integrity: in, subject: s, leaders: leaders}
		err := c.run(ctx, func(bytes int) {
			if err := pace(bytes); err != nil {
				cancel(err)
			}
		})
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, shards.ErrUpgrading):
			return err
		case err != nil && in.isRunning(s):
			errs = append(errs, fmt.Errorf("compare the rows of shard %d: %w", s.id, err))
		}
		errs = append(errs, s.rowsError())
	}
	return errors.Join(errs...)
}

// RowsDiffer returns a *RowsDifferError for the first replica with an unresolved mismatch, or nil.
func (in *integrity) RowsDiffer() error {
	for _, s := range in.running() {
		if err := s.rowsError(); err != nil {
			return err
		}
	}
	return nil
}

// A rowComparison compares one replica with the voters of its shard.
type rowComparison struct {
	*integrity
	subject *shard
	leaders Proposer
}

// run compares all rows of the replica, and updates the replica's stored record of a mismatch. It returns an error if the
// comparison was inconclusive.
func (c rowComparison) run(ctx context.Context, pace func(bytes int)) error {
	in, s := c.integrity, c.subject
	if s.checkHalted() != nil {
		return shards.ErrHalted
	}
	if s.isEmpty() || s.status().Outvoted {
		return nil
	}
	if voters := in.membership.voters(ctx, s.id); len(voters) == 1 && voters[0].Replica == s.replicaID {
		return in.recordMismatch(s, nil)
	}
	if err := shards.CheckServing(max(in.agreedLevel.Load(), s.replica.Level())); err != nil {
		return err
	}
	if known := s.mismatch.Load(); known != nil {
		if _, agrees, err := c.checkSlice(ctx, known.Position); !agrees {
			return err
		}
	}
	var position []byte
	for paced := uint64(0); ; {
		next, agrees, err := c.checkSlice(ctx, position)
		if !agrees {
			return err
		}
		reached := max(paced, c.diskBytesBefore(next))
		pace(int(reached - paced))
		if len(next) == 0 {
			return in.recordMismatch(s, nil)
		}
		position, paced = next, reached
	}
}

// diskBytesBefore estimates the disk space of the rows before the given position, or of all rows if the position is empty. It
// returns 0 if the store cannot provide an estimate. That is harmless, because the value is used only to throttle the comparison.
func (c rowComparison) diskBytesBefore(next []byte) (size uint64) {
	if len(next) == 0 {
		size, _ = c.subject.rows.DiskBytes()
	} else {
		size, _ = c.subject.rows.DiskBytesBefore(next)
	}
	return size
}

// checkSlice compares the slice of rows that starts at the given position, following steps 1 to 3 at the top of this file. If the
// slice matches that of a quorum, it returns the position of the next slice.
func (c rowComparison) checkSlice(ctx context.Context, position []byte) (next []byte, agrees bool, err error) {
	in, s := c.integrity, c.subject
	verdict, next, err := c.sliceVerdict(ctx, position)
	if err == nil && verdict != shards.VerdictAgrees {
		in.log.Info("a row hash does not match, and will be compared again", "shard_id", uint64(s.id), "replica_id", s.replicaID)
		pacing.Sleep(ctx, confirmAfter)
		verdict, next, err = c.sliceVerdict(ctx, position)
	}
	if err != nil || verdict == shards.VerdictAgrees {
		return next, err == nil, err
	}
	if err := in.recordMismatch(s, &store.Mismatch{Position: position}); err != nil || verdict != shards.VerdictOutvoted {
		return nil, false, err
	}
	if outvoted, err := c.isOutvoted(ctx); !outvoted {
		return nil, false, err
	}
	return nil, false, in.recordMismatch(s, &store.Mismatch{Position: position, Outvoted: true})
}

func (c rowComparison) sliceVerdict(ctx context.Context, position []byte) (verdict shards.Verdict, next []byte, err error) {
	err = c.retry(ctx, func() error {
		b, err := c.collect(ctx, c.membership.voters(ctx, c.subject.id), position, rowBallot.agrees)
		if err != nil {
			return err
		}
		var known bool
		if verdict, known = b.tally(); !known {
			return errTooFewHashes
		}
		next = b.own.GetNext()
		return nil
	})
	return verdict, next, err
}

// isOutvoted reports whether a quorum of other voters agree with each other on every slice of the shard, while this replica
// differs from them. One slice is not enough to decide that. Suppose that two of three replicas are wrong in different slices. If
// both were outvoted, the shard would lose its quorum. If one were outvoted, its replacement could be copied from the other wrong
// replica, and those two could then outvote the correct replica.
func (c rowComparison) isOutvoted(ctx context.Context) (bool, error) {
	voters := c.membership.voters(ctx, c.subject.id)
	quorum := outvotingQuorum(len(voters))
	agreeing := slices.DeleteFunc(slices.Clone(voters), func(m shards.Member) bool { return m.Replica == c.subject.replicaID })
	var position []byte
	for differs := false; ; {
		var b rowBallot
		began := time.Now()
		err := c.retry(ctx, func() (err error) {
			if b, err = c.collect(ctx, agreeing, position, nil); err == nil && len(b.hashes) < quorum {
				return errTooFewHashes
			}
			return err
		})
		if err != nil {
			return false, err
		}
		if agreeing = b.largestGroup(); len(agreeing) < quorum {
			return false, nil
		}
		theirs := b.hashes[agreeing[0]]
		differs = differs || !sameHash(theirs, b.own)
		if position = theirs.GetNext(); len(position) == 0 {
			return differs && slices.Equal(voters, c.membership.voters(ctx, c.subject.id)), nil
		}
		pacing.Sleep(ctx, time.Since(began))
	}
}

// recordMismatch stores the result of a comparison, which is nil if all rows agree, and then acts on it.
func (in *integrity) recordMismatch(s *shard, m *store.Mismatch) error {
	before := s.mismatch.Load()
	if before == nil && m == nil {
		return nil
	}
	in.supervisor.changing.Lock()
	defer in.supervisor.changing.Unlock()
	if !in.isRunning(s) {
		// The replica has stopped, so the stored rows may already belong to a newer replica of the shard.
		return notFound(s.id)
	}
	if err := s.rows.SetMismatch(m); err != nil {
		return err
	}
	s.mismatch.Store(m)
	switch log := s.logger(); {
	case m == nil:
		log.Info("the replica's rows match those of a quorum again")
	case m.Outvoted:
		log.Error("the replica's rows differ from those of a quorum, so it stops serving: check this node's memory and disk")
		s.watches.EndAll(&shards.NotLeaderError{Shard: s.id})
	case before == nil:
		in.metrics.rowMismatches.Inc()
		log.Error("the replica's rows differ from those of other replicas")
	}
	return nil
}

// loadMismatch restores the result of a comparison from before a restart. It does nothing on a node without peers, as during a
// recovery, because such a node must use its replica even if that was outvoted.
func (s *shard) loadMismatch() error {
	if s.env.cfg.Ask == nil {
		return nil
	}
	m, err := s.rows.Mismatch()
	s.mismatch.Store(m)
	return err
}

func (s *shard) rowsError() error {
	if m := s.mismatch.Load(); m != nil {
		return &RowsDifferError{Shard: s.id, Outvoted: m.Outvoted}
	}
	return nil
}

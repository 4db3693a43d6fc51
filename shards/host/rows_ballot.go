package host

import (
	"bytes"
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/quorum"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// sliceBytes is the size of the slices in which rows are compared.
	sliceBytes = 1 << 20
	// pollTimeout limits one attempt to collect the hashes of a slice.
	pollTimeout = 5 * time.Second
	// pollAttempts is how often a replica tries to collect the hashes of a slice, and pollPause is the delay between attempts.
	// Together they let a comparison survive a leader change.
	pollAttempts, pollPause = 5, time.Second
)

var errTooFewHashes = errors.New("too few replicas responded")

// A Proposer sends a command to a shard's leader on any node.
type Proposer interface {
	Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error)
}

// A rowBallot collects the hashes that the replicas computed for the same slice of rows at the same log index.
type rowBallot struct {
	own    *internalv1.RowHash
	voters []shards.Member
	// hashes has the hash of each voter that responded, including this replica if it is a voter.
	hashes map[shards.Member]*internalv1.RowHash
}

// collect makes all replicas hash a slice, and gathers the voters' hashes. If the last argument is not nil, collect calls it
// after each response, and stops waiting for further responses once it returns true.
func (c rowComparison) collect(ctx context.Context, voters []shards.Member, position []byte, enough func(rowBallot) bool) (rowBallot, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	response, err := c.leaders.Propose(ctx, c.subject.id, tenancy.SystemTenant, &internalv1.Command{
		Operation: &internalv1.Command_HashRows{HashRows: &internalv1.RowSlice{Start: position, BytesMax: sliceBytes}},
	})
	if err != nil {
		return rowBallot{}, err
	}
	slice, _ := response.(*internalv1.RowSlice)
	own, err := c.subject.replica.RowHash(ctx, slice)
	if err != nil {
		return rowBallot{}, err
	}
	hashes, responded := make([]*internalv1.RowHash, len(voters)), make(chan int, len(voters))
	for i, voter := range voters {
		go func() {
			if voter.Replica == c.subject.replicaID {
				hashes[i] = own
			} else if response, err := c.cfg.Ask(ctx, voter.Node, c.subject.id, slice); err == nil {
				hashes[i], _ = response.(*internalv1.RowHash)
			}
			responded <- i
		}()
	}
	b := rowBallot{own: own, voters: voters, hashes: make(map[shards.Member]*internalv1.RowHash)}
	for range voters {
		if i := <-responded; hashes[i] != nil {
			b.hashes[voters[i]] = hashes[i]
		}
		if enough != nil && enough(b) {
			break
		}
	}
	return b, nil
}

func (c rowComparison) retry(ctx context.Context, attempt func() error) error {
	for n := 1; ctx.Err() == nil; n++ {
		if err := attempt(); err == nil || n == pollAttempts || !c.isRunning(c.subject) {
			return err
		}
		pacing.Sleep(ctx, pollPause)
	}
	return context.Cause(ctx)
}

// rowHash returns this replica's hash of a slice, for another replica that is comparing its rows. A replica that is about to be
// replaced returns an error instead, because it must not help to outvote another replica.
func (s *shard) rowHash(ctx context.Context, slice *internalv1.RowSlice) (*internalv1.RowHash, error) {
	if !s.status().MayOutvote() {
		return nil, &shards.NotLeaderError{Shard: s.id}
	}
	return s.replica.RowHash(ctx, slice)
}

// tally derives a verdict from the hashes, in the same way as tallyVotes does for histories. The difference is that outvoting
// takes at least two voters, so a single voter cannot outvote a non-voting replica.
func (b rowBallot) tally() (verdict shards.Verdict, known bool) {
	switch {
	case b.agrees():
		return shards.VerdictAgrees, true
	case len(b.largestGroup()) >= outvotingQuorum(len(b.voters)):
		return shards.VerdictOutvoted, true
	case len(b.votersWith(b.own)) < len(b.hashes):
		return shards.VerdictSplit, true
	default:
		return shards.VerdictAgrees, false
	}
}

func outvotingQuorum(voters int) int { return max(quorum.Size(voters), 2) }

// agrees reports whether a quorum has this replica's hash.
func (b rowBallot) agrees() bool { return quorum.Reached(len(b.votersWith(b.own)), len(b.voters)) }

// largestGroup returns the voters that have the most common hash.
func (b rowBallot) largestGroup() (largest []shards.Member) {
	for _, hash := range b.hashes {
		if group := b.votersWith(hash); len(group) > len(largest) {
			largest = group
		}
	}
	return largest
}

func (b rowBallot) votersWith(hash *internalv1.RowHash) (group []shards.Member) {
	for voter, theirs := range b.hashes {
		if sameHash(theirs, hash) {
			group = append(group, voter)
		}
	}
	return group
}

func sameHash(a, b *internalv1.RowHash) bool { return bytes.Equal(a.GetHash(), b.GetHash()) }

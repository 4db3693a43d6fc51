package rollback

import (
	"cmp"
	"slices"

	"github.com/flotillakv/flotilla/internal/quorum"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// ballot holds the rollback state of a shard's voters.
type ballot struct {
	// voters are node IDs.
	voters []string
	// memory has an entry for each reachable voter.
	memory map[string]internalv1.Memory
	// ends has the ends of the voters' logs, where they are known.
	ends map[string]shards.LogPosition
}

// decision is the outcome for a replica in an older copy.
type decision int

const (
	mustWait decision = iota
	mustBeReplaced
	mayParticipate
)

// decide applies M2 and M3 to a replica in an older copy. The result is provisional if an absent voter could change it.
func (b *ballot) decide(self string) (d decision, provisional bool) {
	older, participants, unsure := b.count()
	slices.SortFunc(older, func(x, y string) int { return cmp.Or(b.ends[y].Compare(b.ends[x]), cmp.Compare(x, y)) })
	position, lacking := slices.Index(older, self), b.quorum()-participants
	switch {
	case position == 0 && lacking <= 0 && b.isAheadOfParticipants(self):
		return mayParticipate, len(b.absent()) > 0
	case position < 0, lacking <= 0:
		return mustBeReplaced, false
	case unsure, b.hasIntactQuorum(), len(older) < lacking:
		return mustWait, false
	case position < lacking:
		return mayParticipate, len(b.absent()) > 0
	default:
		return mustBeReplaced, len(b.absent()) > 0
	}
}

// isAheadOfParticipants reports whether a voter's log is known to be newer than the logs of all reachable voters that are not older copies.
func (b *ballot) isAheadOfParticipants(self string) bool {
	return !slices.ContainsFunc(b.voters, func(voter string) bool {
		memory, reachable := b.memory[voter]
		if !reachable || memory == internalv1.Memory_MEMORY_OLDER || memory == internalv1.Memory_MEMORY_REPLACED {
			return false
		}
		end, known := b.ends[voter]
		return !known || !end.Before(b.ends[self])
	})
}

// review is for a replica that is already participating when the catalog reveals the rollback. Other older copies
// may have been discarded in its favor.
func (b *ballot) review() decision {
	switch _, participants, unsure := b.count(); {
	case unsure:
		return mustWait
	case participants >= b.quorum(), b.hasIntactQuorum():
		return mustBeReplaced
	default:
		return mayParticipate
	}
}

// count returns the waiting older copies, the number of participants, and whether any voter is unsure.
func (b *ballot) count() (older []string, participants int, unsure bool) {
	for _, voter := range b.voters {
		memory, reachable := b.memory[voter]
		switch {
		case memory == internalv1.Memory_MEMORY_OLDER:
			older = append(older, voter)
		case memory == internalv1.Memory_MEMORY_UNSURE:
			unsure = true
		case reachable && memory != internalv1.Memory_MEMORY_REPLACED:
			participants++
		}
	}
	return older, participants, unsure
}

func (b *ballot) quorum() int { return quorum.Size(len(b.voters)) }

// hasIntactQuorum reports whether the voters that are not known to be copies could form a quorum.
func (b *ballot) hasIntactQuorum() bool {
	intact := 0
	for _, voter := range b.voters {
		if m := b.memory[voter]; m == internalv1.Memory_MEMORY_UNSPECIFIED || m == internalv1.Memory_MEMORY_UNSURE {
			intact++
		}
	}
	return intact >= b.quorum()
}

// copiesCouldExcludeAbsent reports whether the other voters could form a quorum without an absent one, but only with the help of copies.
// All other absent voters count toward that quorum, because they may start at any moment.
func (b *ballot) copiesCouldExcludeAbsent() bool {
	originals, eligible := 0, 0
	for _, voter := range b.voters {
		memory, reachable := b.memory[voter]
		if memory == internalv1.Memory_MEMORY_OLDER || memory == internalv1.Memory_MEMORY_REPLACED {
			continue
		}
		eligible++
		if reachable && memory == internalv1.Memory_MEMORY_UNSPECIFIED {
			originals++
		}
	}
	return len(b.absent()) > 0 && eligible > b.quorum() && originals < b.quorum()
}

// absent returns the unreachable voters.
func (b *ballot) absent() []string {
	return slices.DeleteFunc(slices.Clone(b.voters), func(voter string) bool {
		_, reachable := b.memory[voter]
		return reachable
	})
}

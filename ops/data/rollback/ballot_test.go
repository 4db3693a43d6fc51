package rollback

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

const (
	absent   = internalv1.Memory(-1)
	whole    = internalv1.Memory_MEMORY_UNSPECIFIED
	unsure   = internalv1.Memory_MEMORY_UNSURE
	copied   = internalv1.Memory_MEMORY_COPIED
	older    = internalv1.Memory_MEMORY_OLDER
	replaced = internalv1.Memory_MEMORY_REPLACED
)

// ballotOf returns a ballot, which is the input for deciding whether a replica may vote after its data directory was restored from an
// older copy. The shard's voters are named a, b and so on, and report the given states of their data directories.
func ballotOf(voters ...internalv1.Memory) ballot {
	b := ballot{memory: make(map[string]internalv1.Memory)}
	for i, memory := range voters {
		node := string(rune('a' + i))
		b.voters = append(b.voters, node)
		if memory != absent {
			b.memory[node] = memory
		}
	}
	return b
}

func TestReplicaFromAnOldDiskCopyVotesOnlyIfTheIntactReplicasLackAQuorum(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct {
		voters []internalv1.Memory // the first voter is the one under test
		want   decision
		hasty  bool
	}{
		"the others are a quorum":                {voters: []internalv1.Memory{older, whole, whole}, want: mustBeReplaced},
		"one of them is a copy, and takes part":  {voters: []internalv1.Memory{older, copied, whole}, want: mustBeReplaced},
		"the third is down":                      {voters: []internalv1.Memory{older, whole, absent}, want: mustWait},
		"both others are down":                   {voters: []internalv1.Memory{older, absent, absent}, want: mustWait},
		"the other may be a copy":                {voters: []internalv1.Memory{older, unsure, absent}, want: mustWait},
		"two copies, and the third is down":      {voters: []internalv1.Memory{older, copied, absent}, want: mayParticipate, hasty: true},
		"two older copies, and the third knows":  {voters: []internalv1.Memory{older, older, whole}, want: mayParticipate},
		"another one is replaced already":        {voters: []internalv1.Memory{older, replaced, whole}, want: mayParticipate},
		"another one is replaced, none is left":  {voters: []internalv1.Memory{older, replaced, absent}, want: mustWait},
		"two of five are copies":                 {voters: []internalv1.Memory{older, copied, whole, absent, absent}, want: mustWait},
		"three of five are copies, two are down": {voters: []internalv1.Memory{older, older, copied, absent, absent}, want: mayParticipate, hasty: true},
		"three of five are copies, one is down":  {voters: []internalv1.Memory{older, copied, copied, whole, absent}, want: mustBeReplaced},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := ballotOf(it.voters...)
			got, hasty := b.decide("a")
			require.Equal(t, it.want, got)
			require.Equal(t, it.hasty, hasty)
		})
	}
}

// A replica has already taken part in Raft when it turns out to come from an older copy of a data directory. It is kept if the shard
// needs it for a quorum, because other replicas may have been replaced on the assumption that it stays.
func TestRolledBackReplicaIsKeptIfTheQuorumNeedsIt(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct {
		voters []internalv1.Memory
		want   decision
	}{
		"the others are a quorum":     {[]internalv1.Memory{older, whole, whole}, mustBeReplaced},
		"the third is down":           {[]internalv1.Memory{older, whole, absent}, mustBeReplaced},
		"the third does not know yet": {[]internalv1.Memory{older, whole, unsure}, mustWait},
		"the third is a copy too":     {[]internalv1.Memory{older, whole, older}, mayParticipate},
		"the third has given way":     {[]internalv1.Memory{older, whole, replaced}, mayParticipate},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := ballotOf(it.voters...)
			require.Equal(t, it.want, b.review())
		})
	}
}

// Of the replicas that were restored from older copies of their data directories, only as many vote as are needed to reach a quorum. If
// more of them voted, they could elect a leader that lacks committed entries.
func TestNoMoreOutdatedReplicasMayVoteThanAreNeededForAQuorum(t *testing.T) {
	t.Parallel()
	for voters := 1; voters <= 7; voters++ {
		for copies := 1; copies <= voters; copies++ {
			b := ballotOf(append(slices.Repeat([]internalv1.Memory{older}, copies), slices.Repeat([]internalv1.Memory{whole}, voters-copies)...)...)
			slices.Reverse(b.voters) // the recorded order must not matter
			taking := voters - copies
			for _, node := range b.voters[voters-copies:] {
				fate, hasty := b.decide(node)
				require.NotEqual(t, mustWait, fate)
				require.False(t, hasty)
				if fate == mayParticipate {
					taking++
				}
			}
			require.Equal(t, max(b.quorum(), voters-copies), taking, "%d of %d are older copies", copies, voters)
		}
	}
}

func TestCopiesWaitOnlyIfTheyCouldExcludeAnAbsentVoter(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct {
		voters []internalv1.Memory
		want   bool
	}{
		"two copies":                        {[]internalv1.Memory{copied, copied, absent}, true},
		"the other copy waits too":          {[]internalv1.Memory{copied, unsure, absent}, true},
		"a copy completes the quorum":       {[]internalv1.Memory{copied, whole, absent}, true},
		"all have responded":                {[]internalv1.Memory{copied, unsure, copied}, false},
		"the older copy has a grace period": {[]internalv1.Memory{copied, older, absent}, false},
		"the originals are a quorum":        {[]internalv1.Memory{copied, whole, whole, whole, absent}, false},
		"more copies may start together":    {[]internalv1.Memory{copied, unsure, absent, absent, absent}, true},
		"every absent voter is needed":      {[]internalv1.Memory{copied, older, older, absent, absent}, false},
		"the only voter":                    {[]internalv1.Memory{copied}, false},
	} {
		b := ballotOf(it.voters...)
		require.Equal(t, it.want, b.copiesCouldExcludeAbsent(), name)
	}
}

func TestTheOlderCopyWithTheNewestLogParticipates(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct {
		voters []internalv1.Memory
		ends   []uint64 // 0 is unknown
		want   []string
	}{
		"all are older copies":           {[]internalv1.Memory{older, older, older}, []uint64{1, 2, 3}, []string{"b", "c"}},
		"one of two is needed":           {[]internalv1.Memory{older, older, copied}, []uint64{1, 3, 2}, []string{"b"}},
		"the quorum is behind it":        {[]internalv1.Memory{copied, whole, older}, []uint64{1, 2, 3}, []string{"c"}},
		"the quorum has its entries":     {[]internalv1.Memory{copied, whole, older}, []uint64{1, 3, 3}, nil},
		"a log of the quorum is unknown": {[]internalv1.Memory{copied, whole, older}, []uint64{1, 0, 3}, nil},
	} {
		b := ballotOf(it.voters...)
		b.ends = make(map[string]shards.LogPosition)
		for i, index := range it.ends {
			if index != 0 {
				b.ends[b.voters[i]] = shards.LogPosition{Term: 1, Index: index}
			}
		}
		var participating []string
		for _, voter := range b.voters {
			if outcome, _ := b.decide(voter); outcome == mayParticipate {
				participating = append(participating, voter)
			}
		}
		require.Equal(t, it.want, participating, name)
	}
}

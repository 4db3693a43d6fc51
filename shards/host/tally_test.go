package host

import (
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

func TestMajorityOfLogHistoriesDeterminesWhetherAReplicaHasDiverged(t *testing.T) {
	t.Parallel()
	same, silent, behind := vote{same: true}, vote{}, vote{behind: true}
	a, b := vote{index: 7, history: 1}, vote{index: 7, history: 2}
	for name, tt := range map[string]struct {
		votes   []vote
		verdict shards.Verdict
		known   bool
	}{
		"alone":                        {[]vote{same}, shards.VerdictAgrees, true},
		"all agree":                    {[]vote{same, same, same}, shards.VerdictAgrees, true},
		"a quorum agrees":              {[]vote{same, same, a}, shards.VerdictAgrees, true},
		"one agrees, one is silent":    {[]vote{same, same, silent}, shards.VerdictAgrees, true},
		"nobody answers":               {[]vote{same, silent, silent}, shards.VerdictAgrees, false},
		"a quorum has another history": {[]vote{same, a, a}, shards.VerdictOutvoted, true},
		"a quorum has less":            {[]vote{same, behind, behind}, shards.VerdictOutvoted, true},
		"all differ":                   {[]vote{same, a, b}, shards.VerdictSplit, true},
		"one of two differs":           {[]vote{same, a}, shards.VerdictSplit, true},
		"one differs, one is silent":   {[]vote{same, a, silent}, shards.VerdictSplit, true},
		"as a member without a vote":   {[]vote{a, a, a}, shards.VerdictOutvoted, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			verdict, known := tallyVotes(tt.votes)
			require.Equal(t, tt.verdict, verdict)
			require.Equal(t, tt.known, known)
		})
	}
}

func TestPeerLogHistoriesAreClassifiedAsSameDifferentBehindOrUnknown(t *testing.T) {
	t.Parallel()
	const first, mine = 100, 7
	for name, tt := range map[string]struct {
		response *internalv1.HistoryResponse
		mine     uint64
		vote     vote
	}{
		"the same":                       {&internalv1.HistoryResponse{AppliedIndex: 150, Index: 120, History: mine}, mine, vote{same: true}},
		"another":                        {&internalv1.HistoryResponse{AppliedIndex: 150, Index: 120, History: 8}, mine, vote{index: 120, history: 8}},
		"this one has gone on meanwhile": {&internalv1.HistoryResponse{AppliedIndex: 150, Index: 120, History: 8}, 0, vote{}},
		"it has less":                    {&internalv1.HistoryResponse{AppliedIndex: 99}, 0, vote{behind: true}},
		"it has more, and forgot":        {&internalv1.HistoryResponse{AppliedIndex: 9000}, 0, vote{}},
		"it keeps no history yet":        {&internalv1.HistoryResponse{}, 0, vote{}},
		"the same, but it may lag":       {&internalv1.HistoryResponse{Index: 120, History: mine}, mine, vote{}},
		"another, and it may lag":        {&internalv1.HistoryResponse{Index: 120, History: 8}, mine, vote{index: 120, history: 8}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, tt.vote, voteOf(tt.response, first, tt.mine))
		})
	}
}

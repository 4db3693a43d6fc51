package quorum_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/quorum"
)

func TestAnyTwoMajoritiesOverlap(t *testing.T) {
	t.Parallel()
	require.False(t, quorum.Reached(0, 0))
	for voters := 1; voters <= 9; voters++ {
		size := quorum.Size(voters)
		require.Greater(t, 2*size, voters)
		require.LessOrEqual(t, 2*(size-1), voters, "a smaller majority would do")
		require.True(t, quorum.Reached(voters-quorum.Tolerated(voters), voters))
		require.False(t, quorum.Reached(voters-quorum.Tolerated(voters)-1, voters))
	}
}

func TestGroup(t *testing.T) {
	t.Parallel()
	up, down, full := quorum.Voter{Works: true}, quorum.Voter{}, quorum.Voter{Works: true, ReadOnly: true}
	changingUp, changingDown := quorum.Voter{Works: true, Changing: true}, quorum.Voter{Changing: true}
	for name, test := range map[string]struct {
		group  quorum.Group
		spare  int
		writes bool
	}{
		"no voters":                           {nil, -1, false},
		"healthy":                             {quorum.Group{up, up, up}, 1, true},
		"one is down":                         {quorum.Group{up, up, down}, 0, true},
		"two are down":                        {quorum.Group{up, down, down}, -1, false},
		"one survivor has a full disk":        {quorum.Group{up, full, down}, 0, true},
		"all survivors have full disks":       {quorum.Group{full, full, down}, 0, false},
		"a changing replica is not relied on": {quorum.Group{up, down, changingUp}, -1, false},
		"a changing replica may have a vote":  {quorum.Group{up, up, down, changingDown}, -1, false},
	} {
		require.Equal(t, test.spare, test.group.Spare(), name)
		require.Equal(t, test.writes, test.group.AcceptsWrites(), name)
	}
}

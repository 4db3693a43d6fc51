package clustertime

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const year = 365 * 24 * time.Hour

type node struct {
	*Clock
	ahead time.Duration
}

func withNode(t *testing.T, ahead time.Duration, test func(*testing.T, *node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := &node{ahead: ahead}
		n.Clock = New(func() time.Time { return time.Now().Add(n.ahead) })
		test(t, n)
	})
}

// offsetAfter waits, and returns how far cluster time is ahead of the real time.
func (n *node) offsetAfter(d time.Duration) time.Duration {
	n.Now()
	<-time.After(d)
	return time.Until(n.Now())
}

func (n *node) voteOfThree(offsets ...time.Duration) {
	var readings []Reading
	for _, offset := range offsets {
		readings = append(readings, n.Read(time.Now().Add(offset)))
	}
	n.Vote(3, readings, time.Now().Add(-year/2))
}

func (n *node) defersOverdue() bool { return n.Defers(n.Now().Add(-year / 2)) }

func TestSingleNodeAcceptsAClockJumpOnlyIfItPersists(t *testing.T) {
	t.Parallel()
	withNode(t, 0, func(t *testing.T, n *node) {
		t.Helper()
		require.True(t, n.defersOverdue())
		require.False(t, n.Defers(n.Now()))
		require.Zero(t, n.offsetAfter(probation))
		require.False(t, n.defersOverdue())
		for _, n.ahead = range []time.Duration{year, 0, year, -year, 0} {
			require.Zero(t, n.offsetAfter(jumpDelay-time.Second))
		}
		n.ahead = Tolerance
		require.Equal(t, Tolerance, n.offsetAfter(0))
		n.ahead = year
		require.Equal(t, year, n.offsetAfter(jumpDelay))
		require.True(t, n.defersOverdue())
		require.Equal(t, year, n.offsetAfter(probation))
		require.False(t, n.defersOverdue())
	})
}

func TestTimeOfTheMajorityOverridesTheLocalSystemClock(t *testing.T) {
	t.Parallel()
	withNode(t, year, func(t *testing.T, n *node) {
		t.Helper()
		n.voteOfThree(year, 0)
		require.Zero(t, n.offsetAfter(0), "without a majority, the earlier clock must be used")
		require.Zero(t, n.offsetAfter(2*probation))
		require.True(t, n.defersOverdue(), "no majority agrees")
		n.voteOfThree(0, year, 0)
		require.Zero(t, n.offsetAfter(0))
		require.False(t, n.defersOverdue())
		n.voteOfThree(year)
		require.Zero(t, n.offsetAfter(2*probation), "the last majority still applies")
		n.voteOfThree(year, year, year)
		require.Zero(t, n.offsetAfter(jumpDelay-time.Second))
		require.Equal(t, year, n.offsetAfter(time.Second))
		require.False(t, n.defersOverdue())
	})
}

func TestSystemTimeEarlierThanTheClustersCreationIsIgnored(t *testing.T) {
	t.Parallel()
	for _, ahead := range []time.Duration{0, -year} {
		withNode(t, ahead, func(t *testing.T, n *node) {
			t.Helper()
			n.voteOfThree(-year, 0)
			require.Zero(t, n.offsetAfter(0))
			require.Zero(t, n.offsetAfter(2*probation))
		})
	}
}

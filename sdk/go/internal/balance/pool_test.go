package balance

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func members(count int, t Target) (list []Member[int]) {
	for i := range count {
		list = append(list, Member[int]{Target: t, Address: fmt.Sprint(t.Zone, t.Doubtful, i), Value: i})
	}
	return list
}

func poolOf(lists ...[]Member[int]) *Pool[int] {
	var all []Member[int]
	for _, list := range lists {
		all = append(all, list...)
	}
	p := &Pool[int]{}
	p.Update(all)
	return p
}

// call makes calls from the zone "own" one after the other, and counts them by outcome.
func call(p *Pool[int], calls int, outcome func(*Member[int]) Outcome) map[Outcome]int {
	counts := make(map[Outcome]int)
	for range calls {
		m := p.Pick("own", nil)
		counts[outcome(m)]++
		p.Done(m, outcome(m))
	}
	return counts
}

func outcomeIf(match func(*Member[int]) bool, then Outcome) func(*Member[int]) Outcome {
	return func(m *Member[int]) Outcome {
		if match(m) {
			return then
		}
		return Responded
	}
}

func isLocal(m *Member[int]) bool { return m.Zone == "own" }

var own, other = Target{Zone: "own", Weight: 100}, Target{Zone: "other", Weight: 100}

func TestDeadZoneIsTriedOncePerInstanceAndEjection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, dead := poolOf(members(60, own), members(30, other)), outcomeIf(isLocal, Unreachable)
		require.Equal(t, 60, call(p, 20_000, dead)[Unreachable])
		<-time.After(ejectionFirst)
		require.Equal(t, 60, call(p, 20_000, dead)[Unreachable])
		<-time.After(ejectionFirst)
		p.Update(append(members(60, own), members(30, other)...))
		require.Zero(t, call(p, 1000, dead)[Unreachable], "the second ejection is longer, and survives an update")
		<-time.After(ejectionFirst)
		require.Equal(t, 1000, call(p, 1000, outcomeIf(isLocal, Canceled))[Canceled], "the zone gets its calls back")
	})
}

func TestSomeInstanceAlwaysGetsTheCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := poolOf(members(10, own))
		require.Equal(t, 100, call(p, 100, outcomeIf(isLocal, Unreachable))[Unreachable])

		p = poolOf(members(10, own))
		call(p, 100, outcomeIf(isLocal, Failed))
		used := make(map[int]bool)
		call(p, 1000, func(m *Member[int]) Outcome { used[m.Value] = true; return Canceled })
		require.Len(t, used, 5, "timeouts eject at most half")

		require.Nil(t, poolOf(members(3, Target{})).Pick("", nil))
		require.Nil(t, poolOf(members(1, own)).Pick("", []string{members(1, own)[0].Address}))
	})
}

func TestSmallZoneSpillsOver(t *testing.T) {
	t.Parallel()
	local := outcomeIf(isLocal, Canceled)
	require.Equal(t, 1000, call(poolOf(members(20, own), members(40, other)), 1000, local)[Canceled])
	require.InDelta(t, 2000, call(poolOf(members(1, own), members(59, other)), 30_000, local)[Canceled], 400, "twice the average, from one of two zones")
}

func TestInstanceWithFewerOpenCallsIsPreferred(t *testing.T) {
	t.Parallel()
	p, hanging := poolOf(members(10, own)), 0
	for range 10_000 {
		if m := p.Pick("", nil); m.Value == 0 {
			hanging++
		} else {
			p.Done(m, Responded)
		}
	}
	require.Less(t, hanging, 200, "a random choice would give it 1,000")
}

func TestDoubtfulInstanceGetsItsShareOnceItResponds(t *testing.T) {
	t.Parallel()
	p := poolOf(members(5, own), members(5, Target{Zone: "own", Weight: 100, Doubtful: true}))
	doubtful := outcomeIf(func(m *Member[int]) bool { return m.Doubtful }, Canceled)
	require.Less(t, call(p, 10_000, doubtful)[Canceled], 200)
	call(p, 50_000, func(*Member[int]) Outcome { return Responded })
	require.InDelta(t, 5000, call(p, 10_000, doubtful)[Canceled], 500)
}

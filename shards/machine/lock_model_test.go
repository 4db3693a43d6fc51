package machine_test

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
)

// lockModel is a simple in-memory reference model of locks.
type lockModel struct {
	leases map[int64]bool
	locks  map[string]*modelLock
	last   uint64 // the last fencing token issued
}

type modelLock struct {
	permits  uint32
	election bool
	claims   []*modelClaim // in arrival order
}

type modelClaim struct {
	token         uint64
	lease         int64
	shared, holds bool
}

// remove deletes the matching holders and waiters, and then grants the locks to any waiters that can hold them.
func (m *lockModel) remove(gone func(name string, c *modelClaim) bool) {
	for name, l := range m.locks {
		l.claims = slices.DeleteFunc(l.claims, func(c *modelClaim) bool { return gone(name, c) })
		l.serve()
		if len(l.claims) == 0 {
			delete(m.locks, name)
		}
	}
}

// serve grants the lock to the first request in its wait queue, and to each following request that can share the lock with all earlier
// requests.
func (l *modelLock) serve() {
	for i, c := range l.claims {
		shared := !slices.ContainsFunc(l.claims[:i+1], func(c *modelClaim) bool { return !c.shared })
		if i > 0 && (!shared || l.permits > 0 && i >= int(l.permits)) {
			return
		}
		c.holds = true
	}
}

// claims returns the holders and waiters of all locks, keyed by claimName.
func (m *lockModel) claims() map[string]modelClaim {
	all := make(map[string]modelClaim)
	for name, l := range m.locks {
		for _, c := range l.claims {
			all[claimName(name, c.token)] = *c
		}
	}
	return all
}

// claimName identifies a holder or waiter of a lock. The machine uses the same string to name the signal that wakes that caller.
func claimName(name string, token uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte{lock.ID, name[0], 0xff}, token))
}

// lockPair is a pair of machines that apply the same commands. One of them is restarted at random.
type lockPair struct {
	r                 *rapid.T
	t                 *testing.T
	steady, restarted *shard
	at                uint64
	signals           []string // the signals that the last command raised
}

func (p *lockPair) do(c *internalv1.Command) machine.Result {
	first, second := p.steady.entry(p.at, c)[0], p.restarted.entry(p.at, c)[0]
	require.Equal(p.r, fmt.Sprint(first.Response, first.Err), fmt.Sprint(second.Response, second.Err))
	require.Equal(p.r, p.steady.machine.History(), p.restarted.machine.History())
	p.signals = nil
	signals := p.steady.machine.TakeSignals(nil)
	require.Equal(p.r, signals, p.restarted.machine.TakeSignals(nil))
	for _, s := range signals {
		p.signals = append(p.signals, s.Name)
	}
	return first
}

// call runs a request, and reports whether it succeeded.
func (p *lockPair) call(req proto.Message) (machine.Result, bool) {
	result := p.do(callOf(p.t, 1, req))
	return result, result.Err == nil
}

// claim requests a lock or leadership of a random kind, checks the result against the model, and updates the model.
func (p *lockPair) claim(m *lockModel, name string, lease int64) {
	kind := map[string]string{"a": "alone", "b": "counted", "c": "election"}[name]
	if name == "a" && rapid.Bool().Draw(p.r, "shared") {
		kind = "shared"
	} else if rapid.IntRange(0, 9).Draw(p.r, "of another kind") == 0 {
		kind = rapid.SampledFrom([]string{"alone", "shared", "counted", "election"}).Draw(p.r, "kind")
	}

	lineUp := rapid.Bool().Draw(p.r, "line up")
	c := &modelClaim{lease: lease, shared: kind == "shared" || kind == "counted"}
	l := &modelLock{election: kind == "election"}
	var req proto.Message = &flotillav1.AcquireLockRequest{Name: name, Lease: lease, Shared: kind == "shared", LineUp: lineUp}
	switch kind {
	case "counted":
		l.permits = 2
		req = &flotillav1.AcquireLockRequest{Name: name, Lease: lease, Permits: 2, LineUp: lineUp}
	case "election":
		req = &flotillav1.CampaignRequest{Name: name, Lease: lease, LineUp: lineUp}
	}

	differs := false
	if there := m.locks[name]; there != nil {
		differs = there.permits != l.permits || there.election != l.election
		l = &modelLock{permits: there.permits, election: there.election, claims: slices.Clone(there.claims)}
	}

	l.claims = append(l.claims, c)
	l.serve()
	result, ok := p.call(req)
	require.Equal(p.r, m.leases[lease] && !differs && (c.holds || lineUp), ok, "%v", result.Err)
	if !ok {
		return
	}

	c.token = tokenOf(p.t, result)
	require.Greater(p.r, c.token, m.last, "fencing tokens always increase")
	m.last = c.token
	m.locks[name] = l
}

// requireWoken checks which waiters the last command signaled. They must be exactly the waiters that have just acquired a lock or have
// been removed.
func (p *lockPair) requireWoken(before, after map[string]modelClaim) {
	names := maps.Clone(before)
	maps.Copy(names, after)
	for name := range names {
		was, wasThere := before[name]
		is, isThere := after[name]
		if isThere && is.holds && !was.holds || wasThere && !isThere {
			require.Contains(p.r, p.signals, name)
		} else {
			require.NotContains(p.r, p.signals, name)
		}
	}
}

// requireLocks checks that a machine has exactly the model's locks.
func (p *lockPair) requireLocks(s *shard, m *lockModel) {
	rows := 0
	for _, name := range []string{"a", "b", "c"} {
		var held, waits, wantHeld, wantWaits []uint64
		got := s.lockNamed(1, name)
		for _, c := range got.GetHolders() {
			held = append(held, c.GetToken())
		}
		for _, c := range got.GetWaiters() {
			waits = append(waits, c.GetToken())
		}
		if l := m.locks[name]; l != nil {
			rows += 1 + len(l.claims)
			for _, c := range l.claims {
				if c.holds {
					wantHeld = append(wantHeld, c.token)
				} else {
					wantWaits = append(wantWaits, c.token)
				}
			}
		}
		require.Equal(p.r, [][]uint64{wantHeld, wantWaits}, [][]uint64{held, waits}, name)
		require.Equal(p.r, []int{len(held), len(waits)}, []int{int(got.GetHolderCount()), int(got.GetWaiterCount())})
	}

	count, bytes := s.procedureRows(1)
	require.Equal(p.r, rows, count)
	state := s.state(1)
	if state.Revision > 1 { // the key "k" was written
		count, bytes = count+1, bytes+2
	}
	require.Equal(p.r, []int{count, bytes}, []int{int(state.Keys), int(state.LiveBytes)}, "quotas and usage are based on the stored rows")
}

// This test runs random commands on two machines, one of which restarts at random. Both must respond like the model, signal the
// right waiters, and have the same history hash.
func TestLocksMatchTheModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		p := &lockPair{r: r, t: t, steady: newShard(t), restarted: newShard(t)}
		p.do(&internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}}})
		m := &lockModel{leases: map[int64]bool{}, locks: map[string]*modelLock{}}
		for lease := range int64(3) {
			require.NoError(t, p.do(grant(1, lease+1, time.Hour)).Err)
			m.leases[lease+1] = true
		}

		names, leases := rapid.SampledFrom([]string{"a", "b", "c"}), rapid.SampledFrom([]int64{1, 2, 3})
		// This function draws a random lock name and a fencing token. They usually belong to an existing holder or waiter.
		one := func() (name string, token uint64) {
			name = names.Draw(r, "name")
			if l := m.locks[name]; l != nil {
				token = rapid.SampledFrom(l.claims).Draw(r, "claim").token
			}
			return name, token + rapid.SampledFrom([]uint64{0, 0, 0, 0, 1}).Draw(r, "wrong by")
		}

		claim := func(*rapid.T) { p.claim(m, names.Draw(r, "name"), leases.Draw(r, "lease")) }
		release := func(*rapid.T) {
			name, token := one()
			_, there := m.claims()[claimName(name, token)]
			election := rapid.Bool().Draw(r, "resign")
			var req proto.Message = &flotillav1.ReleaseLockRequest{Name: name, Token: token}
			if election {
				req = &flotillav1.ResignRequest{Name: name, Token: token}
			}
			_, ok := p.call(req)
			require.Equal(r, there && m.locks[name].election == election, ok)
			m.remove(func(of string, c *modelClaim) bool { return ok && of == name && c.token == token })
		}

		before := m.claims()
		r.Repeat(map[string]func(*rapid.T){
			"": func(*rapid.T) {
				p.requireWoken(before, m.claims())
				p.requireLocks(p.steady, m)
				p.requireLocks(p.restarted, m)
				before, p.signals = m.claims(), nil
				p.at++
			},

			"claim": claim, "claim too": claim, "claim as well": claim,
			"release": release, "release too": release,
			"grant": func(*rapid.T) {
				lease := leases.Draw(r, "lease")
				require.Equal(r, !m.leases[lease], p.do(grant(1, lease, time.Hour)).Err == nil)
				m.leases[lease] = true
			},

			"revoke": func(*rapid.T) {
				lease := leases.Draw(r, "lease")
				require.Equal(r, m.leases[lease], p.do(revoke(1, lease)).Err == nil)
				delete(m.leases, lease)
				m.remove(func(_ string, c *modelClaim) bool { return c.lease == lease })
			},

			"force": func(*rapid.T) {
				name, token := one()
				if rapid.Bool().Draw(r, "all") {
					token = 0
				}
				_, ok := p.call(&flotillav1.ForceReleaseLockRequest{Name: name, Token: token})
				require.True(r, ok)
				m.remove(func(of string, c *modelClaim) bool { return of == name && (c.token == token || token == 0 && c.holds) })
			},

			"put": func(*rapid.T) {
				name, token := one()
				require.Equal(r, m.claims()[claimName(name, token)].holds, p.do(fenced(put(1, 1, "k", "v", ""), name, token)).Err == nil)
			},
			"proclaim": func(*rapid.T) {
				name, token := one()
				_, there := m.claims()[claimName(name, token)]
				_, ok := p.call(&flotillav1.ProclaimRequest{Name: name, Token: token, Value: []byte("v")})
				require.Equal(r, there && m.locks[name].election, ok)
			},
			"restart": func(*rapid.T) { p.restarted.load() },
		})
	})
}

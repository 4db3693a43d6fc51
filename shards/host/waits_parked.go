package host

import (
	"github.com/flotillakv/flotilla/internal/scheduling/cork"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// An idle consumer would need a wake-up, a round trip and a second commit to get a new message. Its receive is therefore parked
// with its wait (shards.Wait.Parked), and queued right behind the send, so that both share a log entry. This is only a shortcut.
// The receive is an ordinary command, which passes the same checks as any other, and whatever else makes a message available
// still wakes the wait.

const (
	// supplyBytesMax is the size of the largest command that releases parked commands. Their responses should fit into
	// waitResponseBytesMax.
	supplyBytesMax = waitResponseBytesMax * 3 / 4
	// releasedMax limits the parked commands that one command releases. Signals wake the other waits.
	releasedMax = 15
)

// submitSupply queues a call that supplies items, and behind it the parked commands that consume them.
func (sv *serving) submitSupply(s *shard, c *shards.Call, supplied machine.Signal) error {
	together := c.SubmitCork
	if together == nil {
		together = new(cork.Cork)
		defer together.Release()
		c.SubmitCork = together
	}
	if err := s.proposer.submit(c); err != nil {
		return err
	}
	for _, one := range s.waits.takeParked(supplied) {
		call := &shards.Call{
			Tenant: one.Tenant, Weight: int(one.Parked.GetWeight()), Command: one.Parked.GetCommand(), FreesSpace: true, SubmitCork: together,
			Done: func(r machine.Result) { one.Done(parkedResponse(r), nil) },
		}
		if err := sv.Submit(s.id, call); err != nil {
			call.Fail(err)
		}
	}
	return nil
}

// takeParked removes the oldest waits for a signal, until their commands can consume its items. It stops at a wait without a
// command, which must not lose its turn.
func (w *waits) takeParked(supplied machine.Signal) (taken []*parked) {
	w.mu.Lock()
	defer w.mu.Unlock()
	line := w.parked[machine.Signal{Namespace: supplied.Namespace, Name: supplied.Name}]
	for items := supplied.Most; items > 0 && len(taken) < releasedMax && line != nil && line.first != nil && line.first.Parked != nil; {
		one := line.first
		w.leave(one)
		taken = append(taken, one)
		items -= int(one.Parked.GetTakes())
	}
	return taken
}

// parkedResponse converts the result of a parked command to the response of its wait. After an error, the gateway repeats the
// command, because only it can follow a move, or resolve an unknown outcome.
func parkedResponse(r machine.Result) *internalv1.CallAnswer {
	response, ok := r.Response.(*internalv1.CallAnswer)
	if r.Err != nil || !ok || len(response.GetAnswer()) > waitResponseBytesMax {
		return &internalv1.CallAnswer{Withheld: true}
	}
	return &internalv1.CallAnswer{Answer: response.GetAnswer(), OfParked: true}
}

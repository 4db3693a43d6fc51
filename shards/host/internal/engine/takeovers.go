package engine

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// takeoverInterval is how soon a replica is asked once more to take over.
const takeoverInterval = 5 * time.Millisecond

// takeovers are the requests to replicas here to take over a leadership. The engine asks a replica once, which then
// does nothing if it has committed entries to apply, as it mostly has under load; and the leader takes no command
// until an election timeout is over. So for half of that the replica is asked again, with whatever else comes in. Raft
// drops what comes late by its term. The zero value has none.
type takeovers struct {
	lasts time.Duration // for how long it is asked

	some atomic.Bool // each message asks
	mu   sync.Mutex
	open []takeover
}

type takeover struct {
	batch       raftpb.MessageBatch // with nothing else
	next, until time.Time
}

// receive notes the requests that have come, and returns those to be made again.
func (s *takeovers) receive(batch *raftpb.MessageBatch, now time.Time) (again []raftpb.MessageBatch) {
	at := slices.IndexFunc(batch.Requests, func(m raftpb.Message) bool { return m.Type == raftpb.TimeoutNow })
	if at < 0 && !s.some.Load() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = slices.DeleteFunc(s.open, func(o takeover) bool { return now.After(o.until) })
	for i := range s.open {
		if o := &s.open[i]; !now.Before(o.next) {
			o.next = now.Add(takeoverInterval)
			again = append(again, o.batch)
		}
	}
	for ; at >= 0 && at < len(batch.Requests); at++ {
		if m := batch.Requests[at]; m.Type == raftpb.TimeoutNow {
			one := *batch
			one.Requests = []raftpb.Message{m}
			s.open = append(s.open, takeover{one, now.Add(takeoverInterval), now.Add(s.lasts)})
		}
	}
	s.some.Store(len(s.open) > 0)
	return again
}

package flotilla

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestAcksAndReceivesOfAConsumerAreBatchedTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &pipeline{wake: make(chan struct{}, 1), inFlight: make(map[uint64]*pending)}
		take := func() int { return len(p.take(nil, messageOperationsMax, messageBytesMax)) }
		// start begins a call, and returns how many calls the client then sends immediately instead of delaying them for batching.
		start := func(url string) int {
			_, err := p.start(time.Time{}, &flotillav1.Operation{Operation: &flotillav1.Operation_Call{Call: &anypb.Any{TypeUrl: url}}}, 1, false)
			require.NoError(t, err)
			return take()
		}
		pass := func(d time.Duration) {
			<-time.After(d)
			synctest.Wait()
		}
		respond := func() {
			pass(4 * deferMax)
			results := []*flotillav1.OperationResult{{}} // the first result belongs to a call that was abandoned
			for id := range p.inFlight {
				results = append(results, &flotillav1.OperationResult{Id: id})
			}
			p.match(nil, results)
		}
		for range 2 {
			require.Equal(t, []int{1, 1}, []int{start(sendURL), start(sendURL)}, "producers never wait")
			respond()
		}
		require.Equal(t, []int{1, 1}, []int{start(ackURL), start(receiveURL)})
		respond()
		require.Equal(t, []int{0, 2, 1}, []int{start(ackURL), start(receiveURL), start(sendURL)})
		respond()
		require.Equal(t, []int{0, 2, 1}, []int{start(ackURL), start("lock"), start(receiveURL)}, "other calls never wait")
		respond()
		pass(deferMax)
		require.Equal(t, []int{1, 1}, []int{start(ackURL), start(receiveURL)}, "the calls of a slow handler do not wait")

		delayed := 0
		for range 100 {
			respond()
			if start(sendURL) == 0 {
				delayed++
				pass(deferMax)
				require.Equal(t, 1, take(), "the wait is bounded")
			}
			require.Equal(t, 1, start(receiveURL))
		}
		require.Equal(t, 7, delayed, "it backs off if waiting does not help")
	})
}

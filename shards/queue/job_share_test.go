package queue_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/queue"
)

// runJob sends a job to a queue, and acknowledges it with a result of the given size.
func (n *namespace) runJob(name string, resultBytes int) (id uint64) {
	sent := do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: name, Messages: text("a")})
	do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{
		Queue: name, Receipts: receipts(n.receive(name, 1)...), Results: [][]byte{make([]byte, resultBytes)},
	})
	return sent.GetResults()[0].GetId()
}

func TestBusyQueueDoesNotEvictTheResultsOfAQuietQueue(t *testing.T) {
	t.Parallel()
	for _, firstLevel := range []uint32{12, 13} {
		t.Run(fmt.Sprint("first jobs at level ", firstLevel), func(t *testing.T) {
			t.Parallel()
			n := newTracked(t, &flotillav1.QueueSettings{})
			for name, retention := range map[string]time.Duration{"busy": jobRetention, "brief": time.Minute} {
				settings := &flotillav1.QueueSettings{JobRetention: durationpb.New(retention)}
				do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: name, Settings: settings, HandleKey: []byte("key")})
			}
			var quiet, busy []uint64
			n.OldLevel = firstLevel
			for i := range 3000 {
				if i == 1500 {
					n.OldLevel = 13
				}
				if i%100 == 0 {
					quiet = append(quiet, n.runJob("q", 1000))
					n.runJob("brief", 1000)
					n.pass(10 * time.Second)
				}
				busy = append(busy, n.runJob("busy", queue.ResultBytesMax))
			}

			for _, id := range quiet {
				require.Equal(t, jobDone, n.job(id).GetState())
			}
			n.requireNoJob(&flotillav1.GetJobRequest{Queue: "busy", Id: busy[len(busy)-2048]})
			do[*flotillav1.GetJobResponse](n, &flotillav1.GetJobRequest{Queue: "busy", Id: busy[len(busy)-1950]})
			for _, name := range []string{"busy", "brief"} {
				do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: name, Remove: true})
			}
			n.requireNothingLeft()
		})
	}
}

// Queues of different sizes and retentions finish jobs in bursts, around the namespace's limit.
func TestFinishedJobsStayWithinTheirLimit(t *testing.T) {
	t.Parallel()
	result := make([]byte, queue.ResultBytesMax)
	random := rapid.Custom(func(t *rapid.T) [3]int {
		return [3]int{rapid.IntRange(0, 3).Draw(t, "queue"), rapid.SampledFrom([]int{1, 3, 60}).Draw(t, "jobs"), rapid.SampledFrom([]int{0, 0, 2}).Draw(t, "seconds")}
	})
	n, names := newTracked(t, &flotillav1.QueueSettings{}), []string{"q", "q", "other", "brief"}
	for name, retention := range map[string]time.Duration{"other": time.Hour, "brief": time.Minute} {
		settings := &flotillav1.QueueSettings{JobRetention: durationpb.New(retention)}
		do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: name, Settings: settings, HandleKey: []byte("key")})
	}
	for seed := range 300 {
		step := random.Example(seed)
		name, jobs := names[step[0]], step[1]
		do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: name, Messages: slices.Repeat(text("a"), jobs)})
		taken := receipts(n.receive(name, uint32(jobs))...)
		do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: name, Receipts: taken, Results: slices.Repeat([][]byte{result}, len(taken))})
		n.pass(time.Duration(step[2]) * time.Second)
	}
	stored := 0
	for _, row := range n.Rows {
		stored += len(row)
	}
	require.InDelta(t, 31<<20, stored, 1.1*(1<<20))
	for _, name := range names[2:] {
		do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: name, Remove: true})
	}
	n.requireNothingLeft()
}

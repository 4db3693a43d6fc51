package queue_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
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

// finishTogether sends jobs with the largest result to a queue, and acknowledges each with its own operation of one transaction.
func (n *namespace) finishTogether(name string, jobs int) {
	do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: name, Messages: slices.Repeat(text("a"), jobs)})
	var acks []proto.Message
	for _, m := range n.receive(name, uint32(jobs)) {
		acks = append(acks, &flotillav1.AckMessagesRequest{Queue: name, Receipts: receipts(m), Results: [][]byte{make([]byte, queue.ResultBytesMax)}})
	}
	n.DoTogether(n.t, acks...)
}

// finishLargeJobs finishes 100 jobs with the largest result in the queue "q", for each round. It returns the ID of the first job.
func (n *namespace) finishLargeJobs(rounds int) (first uint64) {
	for range rounds {
		sent := do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: "q", Messages: slices.Repeat(text("a"), 100)})
		first = cmp.Or(first, sent.GetResults()[0].GetId())
		do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{
			Queue: "q", Receipts: receipts(n.receive("q", 100)...), Results: slices.Repeat([][]byte{make([]byte, queue.ResultBytesMax)}, 100),
		})
	}
	return first
}

func TestTransactionThatReachesTheLimitListsItsOwnBatches(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{})
	settings := &flotillav1.QueueSettings{JobRetention: durationpb.New(time.Minute)}
	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "brief", Settings: settings, HandleKey: []byte("key")})
	n.finishLargeJobs(21)
	n.runJob("brief", 0)
	n.pass(2 * time.Minute) // the first batch that is not listed expires

	n.finishTogether("brief", 64)
	n.pass(2 * time.Minute)

	n.finishLargeJobs(3)
	n.pass(time.Second)
	require.Less(t, n.storedBytes(), 33<<20)
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "brief", Remove: true})
	n.requireNothingLeft()
}

func TestBatchesThatATransactionListedAreEvictedLater(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{})
	first := n.finishLargeJobs(20)
	n.finishTogether("q", 100)
	n.finishLargeJobs(1)
	n.pass(time.Second)
	n.requireNoJob(&flotillav1.GetJobRequest{Queue: "q", Id: first})
}

func (n *namespace) storedBytes() (stored int) {
	for _, row := range n.Rows {
		stored += len(row)
	}
	return stored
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
	require.InDelta(t, 31<<20, n.storedBytes(), 1.1*(1<<20))
	for _, name := range names[2:] {
		do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: name, Remove: true})
	}
	n.requireNothingLeft()
}

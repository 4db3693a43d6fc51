package queue_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

const (
	jobDelayed  = flotillav1.JobState_JOB_STATE_DELAYED
	jobReady    = flotillav1.JobState_JOB_STATE_READY
	jobRunning  = flotillav1.JobState_JOB_STATE_RUNNING
	jobDone     = flotillav1.JobState_JOB_STATE_DONE
	jobDead     = flotillav1.JobState_JOB_STATE_DEAD
	jobCanceled = flotillav1.JobState_JOB_STATE_CANCELED
	jobExpired  = flotillav1.JobState_JOB_STATE_EXPIRED
)

const jobRetention = 24 * time.Hour

func newTracked(t proceduretest.T, settings *flotillav1.QueueSettings) *namespace {
	n := newNamespace(t, nil)
	n.track(settings)
	return n
}

func (n *namespace) track(settings *flotillav1.QueueSettings) {
	settings.JobRetention = durationpb.New(jobRetention)
	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: settings, HandleKey: []byte("key")})
}

func (n *namespace) job(id uint64) *flotillav1.Job {
	n.t.Helper()
	return shown[*flotillav1.GetJobResponse](n, &flotillav1.GetJobRequest{Queue: "q", Id: id}).GetJob()
}

func (n *namespace) requireNoJob(req *flotillav1.GetJobRequest) {
	n.t.Helper()
	_, err := n.Do(n.t, req)
	require.ErrorIs(n.t, err, queue.ErrJobNotFound)
}

// jobs returns the IDs of the jobs that are in the given state. It lists the jobs in small pages.
func (n *namespace) jobs(state flotillav1.JobState) (ids []uint64) {
	for req := (&flotillav1.ListJobsRequest{Queue: "q", State: state, Limit: 2}); ; {
		page := do[*flotillav1.ListJobsResponse](n, req)
		for _, j := range page.GetJobs() {
			ids = append(ids, j.GetId())
		}
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return ids
		}
	}
}

// requireNothingLeft deletes the queues, and requires that all rows and timers are gone after the retention period.
func (n *namespace) requireNothingLeft() {
	for _, name := range []string{"q", "dead", "q/dead"} {
		do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: name, Remove: true})
	}
	n.pass(0)
	n.pass(jobRetention + time.Second)
	require.Empty(n.t, n.Rows)
	require.Empty(n.t, n.Timers)
}

func debounced(body string, delay, maxWait time.Duration) *flotillav1.NewMessage {
	return &flotillav1.NewMessage{
		Body: []byte(body), UniqueKey: "k", UniqueUntil: flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN, Replace: true,
		Delay: durationpb.New(delay), MaxWait: durationpb.New(maxWait),
	}
}

func TestJobKeepsItsIDThroughRetriesAndRedrive(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{DeliveriesMax: 7, DeadLetterQueue: "dead"})
	id := n.send(text("a")...)[0].GetId()
	for range 6 {
		do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts(n.receive("q", 1)...), Reason: strings.Repeat("€", 300)})
	}
	n.receive("q", 1)
	n.pass(time.Minute)
	j := n.job(id)
	require.Equal(t, jobDead, j.GetState())
	require.Equal(t, "dead", j.GetCurrentQueue())
	require.Len(t, j.GetFailures(), 5)
	require.Equal(t, strings.Repeat("€", 64)+" … "+strings.Repeat("€", 105), j.GetFailures()[0].GetError())
	require.Equal(t, "the visibility timeout expired", j.GetFailures()[4].GetError())

	n.pass(2 * jobRetention) // the job's record is kept for as long as its dead letter exists
	do[*flotillav1.RedriveMessageResponse](n, &flotillav1.RedriveMessageRequest{Queue: "dead", Id: id})
	require.Empty(t, n.jobs(jobDead))
	require.Nil(t, n.job(id).GetFinishedAt())
	held := receipts(n.receive("q", 1)...)
	do[*flotillav1.ExtendMessagesResponse](n, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: held, Progress: [][]byte{[]byte("half")}})
	require.Equal(t, "half", string(n.job(id).GetProgress()))
	_, err := n.Do(t, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: held, Results: [][]byte{make([]byte, queue.ResultBytesMax+1)}})
	require.ErrorContains(t, err, "job_result_bytes_max")
	do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: held, Results: [][]byte{[]byte("42")}})
	n.pass(jobRetention)
	require.Equal(t, "42", string(n.job(id).GetResult()))
	require.EqualValues(t, 8, n.job(id).GetAttempts())
	n.pass(time.Second)
	n.requireNoJob(&flotillav1.GetJobRequest{Queue: "q", Id: id})
	n.requireNothingLeft()
}

func TestWaitersWakeUpWhenAJobReachesAnyFinalState(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		state flotillav1.JobState
		end   func(n *namespace, id uint64)
	}{
		"ack":     {jobDone, func(n *namespace, _ uint64) { n.ack(n.receive("q", 1)...) }},
		"failure": {jobDead, func(n *namespace, _ uint64) { n.nack(0, false, n.receive("q", 1)...) }},
		"expiry":  {jobExpired, func(n *namespace, _ uint64) { n.pass(time.Hour) }},
		"cancel":  {jobCanceled, func(n *namespace, id uint64) { require.NoError(n.t, n.cancel(id)) }},
		"replace": {jobCanceled, func(n *namespace, _ uint64) { n.send(debounced("b", 0, 0)) }},
		"purge": {jobCanceled, func(n *namespace, id uint64) {
			do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
			require.Equal(n.t, jobCanceled, n.job(id).GetState(), "before the rows are deleted")
			n.pass(0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newTracked(t, &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead", Retention: durationpb.New(time.Minute)})
			sent := n.send(debounced("a", 0, 0))[0]
			wait := &flotillav1.GetJobRequest{Queue: "q", Handle: sent.GetHandle()}
			require.False(t, n.Ready(t, wait))
			c.end(n, sent.GetId())
			require.Contains(t, n.Signals, string([]byte{0: 8, 8: byte(sent.GetId())}))
			require.True(t, n.Ready(t, wait))
			require.Equal(t, []uint64{sent.GetId()}, n.jobs(c.state))
			n.requireNothingLeft()
		})
	}
}

func TestJobHandleCannotBeDerivedFromTheHandlesOfOtherJobs(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{})
	req := &flotillav1.SendMessagesRequest{Queue: "q", RequestId: "once", Messages: text("a", "b", "b", "guess")}
	for _, m := range req.GetMessages()[1:] {
		m.DedupId = "d"
	}
	response := do[*flotillav1.SendMessagesResponse](n, req)
	sent := response.GetResults()
	require.Equal(t, sent[1].GetHandle(), sent[2].GetHandle())
	require.Empty(t, sent[3].GetHandle(), "guessing a deduplication ID does not reveal the result")
	n.requireNoJob(&flotillav1.GetJobRequest{Queue: "q", Handle: sent[1].GetHandle()[:15] + sent[0].GetHandle()[15:]})
	n.requireNoJob(&flotillav1.GetJobRequest{Queue: "other", Id: sent[0].GetId()})
	n.ack(n.receive("q", 2)...)
	require.True(t, proto.Equal(response, do[*flotillav1.SendMessagesResponse](n, req)), "a retry gets the same handles")
}

func TestOldestFinishedJobsAreEvicted(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{})
	var ids []uint64
	for range 2200 {
		ids = append(ids, n.send(text("a")...)[0].GetId())
		do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{
			Queue: "q", Receipts: receipts(n.receive("q", 1)...), Results: [][]byte{make([]byte, queue.ResultBytesMax)},
		})
	}
	n.requireNoJob(&flotillav1.GetJobRequest{Queue: "q", Id: ids[len(ids)-2048]})
	for _, id := range ids[len(ids)-2000:] {
		require.Equal(t, jobDone, n.job(id).GetState())
	}
	counted, isExempt := 0, queue.Procedure().IsMark
	for key := range n.Rows {
		if !isExempt([]byte(key)) {
			counted++
		}
	}
	require.Equal(t, 1, counted, "only the queue's own row counts toward the quotas")
	n.requireNothingLeft()
}

func TestJobsAttachedToAnEndedLeaseCanBeCanceled(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{})
	sent := n.send(&flotillav1.NewMessage{}, &flotillav1.NewMessage{AfterLease: 1})
	do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Lease: 1})
	require.Equal(t, []uint64{sent[1].GetId()}, n.jobs(jobDelayed))
	n.Overhead = 1 << 20 // exhaust the work budget, so that a timer has to release the lease's messages
	n.EndLease(t, 1)
	n.Overhead = 0
	for _, s := range sent {
		do[*flotillav1.CancelMessageResponse](n, &flotillav1.CancelMessageRequest{Queue: "q", Id: s.GetId(), Running: true})
	}
	n.pass(time.Hour)
	require.Equal(t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	n.requireNothingLeft()
}

func TestDebouncingRestartsAJobsDelayUpToTheMaximumWait(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{MessagesMax: 1})
	for _, body := range []string{"a", "b", "c"} {
		require.Nil(t, n.send(debounced(body, 5*time.Second, 12500*time.Millisecond))[0].GetError(), "a full queue accepts a replacement")
		n.pass(4 * time.Second)
		require.Empty(t, n.receive("q", 10))
	}
	n.pass(500 * time.Millisecond)
	require.Equal(t, "c", bodies(n.receive("q", 10)))
	n.requireNothingLeft()
}

func TestDebouncedJobAtItsMaximumWaitKeepsItsQueuePosition(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(debounced("old", time.Second, time.Second))
	n.pass(time.Second)
	n.send(text("other")...)
	n.send(debounced("new", time.Second, time.Second))
	require.Equal(t, "new other", bodies(n.receive("q", 10)))
}

func TestReplacementJobIsNotDroppedWhileTheOriginalRuns(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(&flotillav1.NewMessage{UniqueKey: "k", UniqueUntil: untilDone})
	running := n.receive("q", 1)
	n.send(debounced("a", 0, 0))
	require.Zero(t, n.ack(running...))
	n.send(debounced("b", 0, 0))
	require.Equal(t, "b", bodies(n.receive("q", 10)))
}

func TestRepeatedJobReplacementsDoNotAccumulateRows(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true})
	n.MessagesMax = 5
	n.send(text("first")...)
	for key := range strings.FieldsSeq(strings.Repeat("a b ", 50)) {
		n.send(&flotillav1.NewMessage{UniqueKey: key, UniqueUntil: flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN, Replace: true})
	}
	require.Less(t, len(n.Rows), 20)
}

func TestJobLookupReadsAFixedNumberOfRows(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{})
	var reads []int
	for range 5 {
		id := n.send(text(make([]string, 1000)...)...)[999].GetId()
		n.Reads = 0
		n.job(id)
		reads = append(reads, n.Reads)
	}
	require.Equal(t, []int{2, 2, 2, 2, 2}, reads)
}

func TestFailedJobIsNotRetriedIfANewerJobHasReplacedIt(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{})
	n.send(debounced("old", 0, 0))
	running := n.receive("q", 1)
	newer := n.send(debounced("new", 0, 0))[0]
	n.nack(time.Second, false, running...)
	n.pass(time.Second)
	require.Equal(t, "new", bodies(n.receive("q", 10)))
	require.Equal(t, newer.GetId(), n.job(running[0].GetId()).GetReplacedBy())
}

func TestFailedJobIsNotRetriedAfterANewerOneHasStarted(t *testing.T) {
	t.Parallel()
	for _, newerIsDone := range []bool{false, true} {
		n := newTracked(t, &flotillav1.QueueSettings{})
		n.send(debounced("old", 0, 0))
		older := n.receive("q", 1)
		n.send(debounced("new", 0, 0))
		n.nack(0, false, n.receive("q", 1)...)
		newer := n.receive("q", 1)
		require.Equal(t, "new", bodies(newer), "the newest job is still retried")
		if newerIsDone {
			n.ack(newer...)
		}
		n.nack(0, false, older...)
		require.Empty(t, n.receive("q", 10))
		require.Equal(t, jobCanceled, n.job(older[0].GetId()).GetState())
		n.ack(newer...)
		n.pass(2 * jobRetention)
		require.Len(t, n.Rows, 1, "only the queue's own row remains")
	}
}

func TestFIFOGroupContinuesAfterAReplacedJobFails(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
	send := func(body string) {
		n.send(&flotillav1.NewMessage{Body: []byte(body), UniqueKey: "k", UniqueUntil: flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN, Replace: true})
	}
	send("old")
	running := n.receive("q", 1)
	send("new")
	n.nack(0, false, running...)
	require.Equal(t, "new", bodies(n.receive("q", 10)))
}

func TestFIFOJobStatusShowsARetryDelayOrAStoppedGroup(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 2, DeadLetterQueue: "dead"})
	sent := n.send(text("a", "b")...)
	id := sent[0].GetId()
	n.nack(time.Hour, false, n.receive("q", 1)...)
	require.Equal(t, []uint64{id}, n.jobs(jobDelayed))
	require.Equal(t, []uint64{sent[1].GetId()}, n.jobs(jobReady))
	require.NotNil(t, n.job(id).GetDueAt())

	retry := &flotillav1.RescheduleMessageRequest{Queue: "q", Id: id}
	do[*flotillav1.RescheduleMessageResponse](n, retry)
	require.Equal(t, jobReady, n.job(id).GetState())
	n.nack(0, false, n.receive("q", 1)...)
	require.Contains(t, n.job(id).GetReason(), "stopped")
	_, err := n.Do(t, retry)
	require.ErrorContains(t, err, "resume the group")
}

func TestSQSDeleteCompletesAJobEvenAfterItsVisibilityTimeout(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{})
	id := n.send(text("a")...)[0].GetId()
	n.receive("q", 1)
	n.pass(time.Minute)
	do[*flotillav1.CancelMessageResponse](n, &flotillav1.CancelMessageRequest{Queue: "q", Id: id, CameBack: &flotillav1.CameBack{}})
	require.Equal(t, jobDone, n.job(id).GetState())
}

func TestJobFieldsAreIgnoredBelowFeatureLevel12(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.OldLevel = 11
	n.track(&flotillav1.QueueSettings{})
	sent := n.send(debounced("a", 0, 0), debounced("b", 0, 0))
	require.Empty(t, sent[0].GetHandle())
	require.True(t, sent[1].GetDuplicate())
	require.Nil(t, do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "q"}).GetQueue().GetSettings().GetJobRetention())
}

func FuzzHandleAndPageToken(f *testing.F) {
	f.Add("job_AAAAAAAAAAIAAAAAAAAAAAAAAAAAAAAA")
	f.Add("AAD_")
	f.Fuzz(func(t *testing.T, input string) {
		n, input := newTracked(t, &flotillav1.QueueSettings{}), strings.ToValidUTF8(input, "")
		handle := n.send(text("a")...)[0].GetHandle()
		_, err := n.Do(t, &flotillav1.GetJobRequest{Queue: "q", Handle: input})
		require.Equal(t, input == handle, err == nil)
		if _, err = n.Do(t, &flotillav1.ListJobsRequest{Queue: "q", State: jobReady, PageToken: input}); err != nil {
			require.ErrorContains(t, err, "page_token")
		}
	})
}

func TestSupersededJobIsCanceledInsteadOfDeadLettered(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"newer is waiting", "newer is done", "newer is sent later"} {
		n := newTracked(t, &flotillav1.QueueSettings{})
		n.send(debounced("old", 0, 0))
		older := n.receive("q", 1)[0]
		fail := func() {
			do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: []string{older.GetReceipt()}, DeadLetter: true})
		}
		if order == "newer is sent later" {
			fail()
			require.Equal(t, jobDead, n.job(older.GetId()).GetState())
		}
		n.send(debounced("new", 0, 0))
		if order == "newer is waiting" {
			fail()
		}
		newer := n.receive("q", 10)
		require.Equal(t, "new", bodies(newer), order)
		n.ack(newer...)
		if order == "newer is done" {
			fail()
		}
		require.Equal(t, jobCanceled, n.job(older.GetId()).GetState(), order)
		do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "q/dead"})
		require.Empty(t, n.receive("q", 10), order)
		n.requireNoContents()
	}
}

func TestNewestDebouncedJobCanBeRedriven(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead"})
	n.send(debounced("only", 0, 0))
	n.nack(0, false, n.receive("q", 1)...)
	do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead"})
	again := n.receive("q", 10)
	require.Equal(t, "only", bodies(again))
	n.ack(again...)
	n.requireNoContents()
}

// requireNoContents requires that only the queues' own rows remain after the retention period.
func (n *namespace) requireNoContents() {
	n.pass(2 * jobRetention)
	for key := range n.Rows {
		require.Contains(n.t, []string{"\x01q", "\x01dead", "\x01q/dead"}, key)
	}
}

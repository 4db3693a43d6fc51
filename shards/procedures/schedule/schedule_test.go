package schedule_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

// namespace has a schedule "s", which sends to the queue "q".
type namespace struct {
	*proceduretest.Namespace
	t *testing.T
}

func newNamespace(t *testing.T, start string) *namespace {
	t.Helper()
	n := &namespace{proceduretest.New(schedule.ID), t}
	n.Clock, n.Time = 1000, uint64(moment(t, start).UnixMilli())
	return n
}

func moment(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339, text)
	require.NoError(t, err)
	return at
}

// put stores the schedule, after filling in its time zone offsets as the gateway does.
func (n *namespace) put(s *flotillav1.Schedule) (*flotillav1.PutScheduleResponse, error) {
	n.t.Helper()
	s.Name, s.Queue = "s", "q"
	req := &flotillav1.PutScheduleRequest{Schedule: s}
	if err := procedure.NewTable(schedule.Procedure()).Op(req).Fill(req, procedure.Filling{Now: time.UnixMilli(int64(n.Time))}); err != nil {
		return nil, err
	}
	answer, err := n.Do(n.t, req)
	put, _ := answer.(*flotillav1.PutScheduleResponse)
	return put, err
}

func (n *namespace) mustPut(s *flotillav1.Schedule) {
	n.t.Helper()
	_, err := n.put(s)
	require.NoError(n.t, err)
}

func do[A proto.Message](n *namespace, req proto.Message) A {
	n.t.Helper()
	return proceduretest.Must[A](n.t, n.Namespace, req)
}

func (n *namespace) pass(d time.Duration) { n.Pass(n.t, uint64(d.Milliseconds())) }

// settle acknowledges all messages in the queue, and returns their scheduled times.
func (n *namespace) settle() string {
	n.t.Helper()
	var due []string
	for {
		got := do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 100}).GetMessages()
		if len(got) == 0 {
			return strings.Join(due, " ")
		}
		for _, m := range got {
			require.Equal(n.t, "s", m.GetAttributes()["flotilla-schedule"])
			due = append(due, m.GetAttributes()["flotilla-due"])
			do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: []string{m.GetReceipt()}})
		}
		n.Pass(n.t, 0) // fire the timer that tells the schedule that the run has finished
	}
}

// ledger formats the entries of the run history, oldest first, each with its scheduled time and outcome.
func (n *namespace) ledger() string {
	n.t.Helper()
	var entries []string
	for _, run := range do[*flotillav1.ListRunsResponse](n, &flotillav1.ListRunsRequest{Name: "s"}).GetRuns() {
		text := run.GetDueAt().AsTime().Format("15:04:05")
		switch {
		case run.GetWaits():
			text += " waits"
		case run.GetSkipped() != "":
			text += fmt.Sprintf("-%s %dx %s", run.GetLastDueAt().AsTime().Format("15:04:05"), run.GetCount(), run.GetSkipped())
		case run.GetGoing():
			text += " going"
		}
		entries = append([]string{text}, entries...)
	}
	return strings.Join(entries, ", ")
}

func cron(line, zone string) *flotillav1.Schedule {
	return &flotillav1.Schedule{When: &flotillav1.Schedule_Cron{Cron: line}, Zone: zone}
}

func every(d time.Duration) *flotillav1.Schedule {
	return &flotillav1.Schedule{When: &flotillav1.Schedule_Every{Every: durationpb.New(d)}}
}

// On the day of a daylight saving change, a cron expression with specific hours fires exactly once. An expression that matches every hour
// keeps firing at the same interval.
func TestSchedulesHandleDaylightSavingChanges(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ name, line, zone, from, want string }{
		{"before a gap", "30 1 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", "03-29 01:30 +0100, 03-30 01:30 +0200"},
		{"in a gap", "30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", "03-29 03:00 +0200, 03-30 02:30 +0200"},
		{"in a gap, from within that day", "30 2 * * *", "Europe/Berlin", "2026-03-29T00:59:59Z", "03-29 03:00 +0200, 03-30 02:30 +0200"},
		{"at the end of a gap", "0 2,3 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", "03-29 03:00 +0200, 03-30 02:00 +0200, 03-30 03:00 +0200"},
		{"a repeated hour", "30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", "10-25 02:30 +0200, 10-26 02:30 +0100"},
		{"a repeated hour, after its first occurrence", "30 2 * * *", "Europe/Berlin", "2026-10-25T00:30:00Z", "10-26 02:30 +0100"},
		{"every half an hour, over a gap", "*/30 * * * *", "Europe/Berlin", "2026-03-29T00:20:00Z", "03-29 01:30 +0100, 03-29 03:00 +0200, 03-29 03:30 +0200"},
		{"every half an hour, twice", "*/30 * * * *", "Europe/Berlin", "2026-10-25T00:20:00Z", "10-25 02:30 +0200, 10-25 02:00 +0100, 10-25 02:30 +0100, 10-25 03:00 +0100"},
		{"half an hour's change", "15 2 * * *", "Australia/Lord_Howe", "2026-10-02T20:00:00Z", "10-04 02:30 +1100, 10-05 02:15 +1100"},
		{"a day that the time zone skipped", "0 12 * * *", "Pacific/Apia", "2011-12-29T00:00:00Z", "12-29 12:00 -1000, 12-31 00:00 +1400, 12-31 12:00 +1400"},
		{"no zone", "@daily", "", "2026-03-28T12:00:00Z", "03-29 00:00 +0000"},
		{"seconds", "30 0 0 1 1 *", "UTC", "2026-03-28T12:00:00Z", "01-01 00:00 +0000"},
		{"Sunday is 0 and 7", "0 0 * * 7", "", "2026-12-19T12:00:00Z", "12-20 00:00 +0000, 12-27 00:00 +0000"},
		{"every other day to Sunday", "0 0 * * 3-7/2", "", "2026-12-17T12:00:00Z", "12-18 00:00 +0000, 12-20 00:00 +0000, 12-23 00:00 +0000"},
		{"from Saturday to Sunday", "0 0 * * 6-7", "", "2026-12-17T12:00:00Z", "12-19 00:00 +0000, 12-20 00:00 +0000, 12-26 00:00 +0000"},
		{"Mondays with odd dates, as cron has it", "0 0 */2 * 1", "", "2026-12-20T12:00:00Z", "12-21 00:00 +0000, 01-11 00:00 +0000, 01-25 00:00 +0000"},
		{"the 10th if it is on an even day of the week", "0 0 10 * */2", "", "2026-12-20T12:00:00Z", "01-10 00:00 +0000, 04-10 00:00 +0000, 06-10 00:00 +0000"},
		{"odd dates, and Mondays", "0 0 1-31/2 * 1", "", "2026-12-20T12:00:00Z", "12-21 00:00 +0000, 12-23 00:00 +0000, 12-25 00:00 +0000, 12-27 00:00 +0000, 12-28 00:00 +0000"},
		{"the 1st of January if it is a Monday, in ten years", "0 0 */31 1 1", "", "2035-01-02T00:00:00Z", "01-01 00:00 +0000"},
		{"byte order mark and extra whitespace", "\ufeff 0\t0 *  * SUN\r\n", "", "2026-12-19T12:00:00Z", "12-20 00:00 +0000"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			n := newNamespace(t, test.from)
			n.mustPut(cron(test.line, test.zone))
			zone, err := time.LoadLocation(test.zone)
			require.NoError(t, err)
			want := strings.Split(test.want, ", ")
			var got []string
			next := do[*flotillav1.GetScheduleResponse](n, &flotillav1.GetScheduleRequest{Name: "s", Next: uint32(len(want))}).GetNext()
			for _, at := range next {
				got = append(got, at.AsTime().In(zone).Format("01-02 15:04 -0700"))
			}
			require.Equal(t, want, got)
		})
	}
}

// The run history records each scheduled time exactly once, even across outages, edits and pauses.
func TestEachScheduledTimeIsRecordedOnceInTheRunHistory(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	n.mustPut(every(time.Minute))
	n.pass(time.Minute)
	require.Equal(t, "2026-01-01T00:01:00Z", n.settle())
	n.pass(10 * time.Minute) // this is like an outage, because no timer fires in between
	require.Equal(t, "2026-01-01T00:11:00Z", n.settle(), "only the newest missed run is caught up")
	require.Equal(t, "00:01:00, 00:02:00-00:10:00 9x missed, 00:11:00", n.ledger())

	changed := cron("*/5 * * * *", "")
	changed.CatchUp, changed.Overlap = proto.Uint32(2), flotillav1.Overlap_OVERLAP_ALLOW
	n.mustPut(changed)
	n.mustPut(changed)
	n.pass(18 * time.Minute) // the time is now 00:29
	require.Equal(t, "2026-01-01T00:20:00Z 2026-01-01T00:25:00Z", n.settle())
	require.Equal(t, "00:01:00, 00:02:00-00:10:00 9x missed, 00:11:00, 00:15:00-00:15:00 1x missed, 00:20:00, 00:25:00", n.ledger())

	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s"})
	n.pass(time.Hour)
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s"}) // pausing again has no effect
	require.Empty(t, n.settle())
	require.Empty(t, n.Timers)
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s", Resume: true})
	require.Equal(t, "2026-01-01T01:20:00Z 2026-01-01T01:25:00Z", n.settle())
	require.True(t, strings.HasSuffix(n.ledger(), "00:30:00-01:15:00 10x missed, 01:20:00, 01:25:00"), n.ledger())
}

// Editing a paused schedule does not start the runs whose scheduled times have passed, even after a pause of a year.
func TestEditingAPausedScheduleDoesNotStartMissedRuns(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	paused := cron("* * * * * *", "")
	paused.Paused = true
	n.mustPut(paused)
	n.pass(365 * 24 * time.Hour)
	n.mustPut(cron("0 0 1 1 *", ""))
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s", Resume: true})
	n.pass(time.Hour)
	require.Empty(t, n.settle())
	runs := do[*flotillav1.ListRunsResponse](n, &flotillav1.ListRunsRequest{Name: "s"}).GetRuns()
	require.Len(t, runs, 1)
	require.Equal(t, "2026-01-01T00:00:01Z", runs[0].GetDueAt().AsTime().Format(time.RFC3339))
	require.Equal(t, "2027-01-01T00:00:00Z", runs[0].GetLastDueAt().AsTime().Format(time.RFC3339))
	require.True(t, runs[0].GetUncounted())

	late := every(time.Hour)
	late.Jitter = durationpb.New(time.Hour - time.Second)
	n.mustPut(late)
	n.pass(time.Hour) // the run is due, but jitter may still delay it
	n.mustPut(late)
	require.Equal(t, "2027-01-01T02:00:00Z", n.settle(), "the edit sends the run that jitter had delayed")
	n.pass(2 * time.Hour)
	require.Equal(t, "2027-01-01T03:00:00Z", n.settle(), "no run is sent twice")
}

func TestOverlappingRunsAreSkippedOrQueuedOrAllowedByPolicy(t *testing.T) {
	t.Parallel()
	for overlap, want := range map[flotillav1.Overlap]string{
		flotillav1.Overlap_OVERLAP_SKIP:      "00:01:00, 00:02:00-00:05:00 4x overlap, 00:06:00 going",
		flotillav1.Overlap_OVERLAP_QUEUE_ONE: "00:01:00, 00:02:00, 00:03:00-00:05:00 3x overlap, 00:06:00 going",
		flotillav1.Overlap_OVERLAP_ALLOW:     "00:01:00, 00:02:00, 00:03:00, 00:04:00, 00:05:00, 00:06:00",
	} {
		t.Run(overlap.String(), func(t *testing.T) {
			t.Parallel()
			n := newNamespace(t, "2026-01-01T00:00:00Z")
			s := every(time.Minute)
			s.Overlap = overlap
			n.mustPut(s)
			for range 5 {
				n.pass(time.Minute)
			}
			n.settle()
			n.pass(time.Minute)
			require.Equal(t, want, n.ledger())
		})
	}
}

func TestSchedulesReportThatTheyAreSkippingRuns(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	skipping := func() *flotillav1.ScheduleRun {
		one := do[*flotillav1.GetScheduleResponse](n, &flotillav1.GetScheduleRequest{Name: "s"}).GetSkipping()
		listed := do[*flotillav1.ListSchedulesResponse](n, &flotillav1.ListSchedulesRequest{}).GetSchedules()[0].GetSkipping()
		require.True(t, proto.Equal(one, listed))
		return one
	}
	n.mustPut(every(time.Minute))
	n.pass(time.Minute)
	require.Nil(t, skipping(), "a run is in progress, and none was skipped")
	for range 125 {
		n.pass(time.Minute)
	}
	require.Equal(t, "overlap", skipping().GetSkipped())
	require.EqualValues(t, 125, skipping().GetCount())
	n.settle()
	require.Nil(t, skipping(), "the message was acknowledged")

	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{MessagesMax: 1}})
	do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{}}})
	n.pass(time.Minute)
	require.Equal(t, "queue full", skipping().GetSkipped())
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s"})
	require.Nil(t, skipping())
}

// A scheduled run finishes when its message is acknowledged, expires, is dead-lettered or is purged.
func TestScheduledRunFinishesWhenItsMessageLeavesTheQueue(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{
		Retention: durationpb.New(10 * time.Minute), DeliveriesMax: 1, DeadLetterQueue: "dead",
	}})
	n.mustPut(every(time.Hour))
	going := func() bool { return strings.Contains(n.ledger(), "going") }
	for _, end := range []func(){
		func() { n.settle() },
		func() { n.pass(10 * time.Minute) }, // the message expires
		func() {
			do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q"})
			n.pass(time.Minute) // the visibility timeout expires, so the message is dead-lettered
		},
		func() {
			do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
			n.pass(0)
		},
	} {
		do[*flotillav1.RunScheduleResponse](n, &flotillav1.RunScheduleRequest{Name: "s"})
		require.True(t, going())
		end()
		require.False(t, going())
	}
	require.Len(t, do[*flotillav1.ListRunsResponse](n, &flotillav1.ListRunsRequest{Name: "s"}).GetRuns(), 4)
}

// If the queue is full, a scheduled run is skipped and a manual run is rejected.
func TestScheduledRunIsSkippedIfTheQueueIsFull(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{MessagesMax: 1}})
	s := every(time.Minute)
	s.Overlap = flotillav1.Overlap_OVERLAP_ALLOW
	n.mustPut(s)
	for range 3 {
		n.pass(time.Minute)
	}
	require.Equal(t, "00:01:00, 00:02:00-00:03:00 2x queue full", n.ledger())
	_, err := n.Do(t, &flotillav1.RunScheduleRequest{Name: "s"})
	require.True(t, mvcc.IsRefusal(err))
}

// A run that is queued behind an earlier run keeps its position in the run history. It does not start while the schedule is paused.
func TestQueuedRunsKeepTheirPositionInTheRunHistory(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	s := every(time.Minute)
	s.Overlap = flotillav1.Overlap_OVERLAP_QUEUE_ONE
	n.mustPut(s)
	for range 4 {
		n.pass(time.Minute)
	}
	require.Equal(t, "00:01:00 going, 00:02:00 waits, 00:03:00-00:04:00 2x overlap", n.ledger())
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s"})
	require.Equal(t, "2026-01-01T00:01:00Z", n.settle(), "the queued run is not sent during the pause")
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s", Resume: true})
	require.Equal(t, "2026-01-01T00:02:00Z", n.settle())
	require.Equal(t, "00:01:00, 00:02:00, 00:03:00-00:04:00 2x overlap", n.ledger())
}

// A run that became due during an outage is sent as soon as the shard is available again.
func TestOutagesDoNotPostponeScheduledRuns(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	n.mustPut(every(time.Hour))
	n.Time += 3_600_000 // the shard clock does not advance
	n.pass(0)
	require.Equal(t, "2026-01-01T01:00:00Z", n.settle())
}

// If a leader's wall clock was far ahead, a schedule's next due time is far in the future. Storing the schedule again must
// recompute that time.
func TestStoringAScheduleAgainRecoversFromAWrongClock(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	n.mustPut(every(time.Hour))
	n.Time += 365 * 24 * 3_600_000 // a node whose clock is ahead briefly becomes the leader
	n.pass(0)
	n.settle()
	n.Time -= 365 * 24 * 3_600_000
	n.mustPut(every(time.Hour))
	n.pass(time.Hour)
	require.Equal(t, "2026-01-01T01:00:00Z", n.settle())
}

// A schedule skips its runs while the namespace is at its quota.
func TestScheduledRunIsSkippedIfTheNamespaceIsAtItsQuota(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	n.mustPut(every(time.Minute))
	n.KeysMax = 1
	n.pass(time.Minute)
	n.pass(time.Minute)
	require.Equal(t, "00:01:00-00:02:00 2x namespace full", n.ledger())
	n.KeysMax = 0
	n.pass(time.Minute)
	require.Equal(t, "2026-01-01T00:03:00Z", n.settle())
}

func TestSchedulesStopAtTheirEndTime(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	s := every(time.Minute)
	s.EndsAt = timestamppb.New(moment(t, "2026-01-01T00:02:30Z"))
	n.mustPut(s)
	for range 5 {
		n.pass(time.Minute)
		n.settle()
	}
	require.Equal(t, "00:01:00, 00:02:00", n.ledger())
	require.Empty(t, do[*flotillav1.GetScheduleResponse](n, &flotillav1.GetScheduleRequest{Name: "s"}).GetNext())
	n.mustPut(&flotillav1.Schedule{When: &flotillav1.Schedule_At{At: timestamppb.New(moment(t, "2026-01-01T01:00:00Z"))}})
	n.pass(2 * time.Hour)
	require.Equal(t, "2026-01-01T01:00:00Z", n.settle())
	require.Empty(t, n.Timers)
	require.True(t, do[*flotillav1.DeleteScheduleResponse](n, &flotillav1.DeleteScheduleRequest{Name: "s"}).GetDeleted())
	require.False(t, do[*flotillav1.DeleteScheduleResponse](n, &flotillav1.DeleteScheduleRequest{Name: "s"}).GetDeleted())
	require.Empty(t, n.Rows)
}

// Up to feature level 8, "0 0 */2 * 1" meant odd dates or Mondays. It now means odd dates that are Mondays. A schedule from before
// the upgrade keeps the old meaning until it is stored again.
func TestOldCronExpressionKeepsItsMeaningUntilTheScheduleIsUpdated(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-12-20T12:00:00Z")
	next := func() (days []int) {
		for _, at := range do[*flotillav1.GetScheduleResponse](n, &flotillav1.GetScheduleRequest{Name: "s", Next: 3}).GetNext() {
			days = append(days, at.AsTime().Day())
		}
		return days
	}
	n.OldLevel = 8
	n.mustPut(cron("0 0 */2 * 1", ""))
	require.Equal(t, []int{21, 23, 25}, next())
	n.OldLevel = 0
	n.pass(4 * 24 * time.Hour)
	n.settle()
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s"})
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s", Resume: true})
	require.Equal(t, []int{25, 27, 28}, next())
	n.mustPut(cron("0 0 */2 * 1", ""))
	require.Equal(t, []int{11, 25, 1}, next())
}

// A finished schedule can be stored again with the same times, as happens when a deployment is repeated. This starts no run.
func TestFinishedSchedulesCanBeStoredAgain(t *testing.T) {
	t.Parallel()
	once := func(at string) *flotillav1.Schedule {
		return &flotillav1.Schedule{When: &flotillav1.Schedule_At{At: timestamppb.New(moment(t, at))}, Jitter: durationpb.New(time.Second)}
	}
	ended := func(string) *flotillav1.Schedule {
		s := cron("0 1 * * *", "Europe/London")
		s.EndsAt = timestamppb.New(moment(t, "2026-01-01T12:00:00Z"))
		return s
	}

	for _, made := range []func(string) *flotillav1.Schedule{once, ended} {
		n := newNamespace(t, "2026-01-01T00:00:00Z")
		n.mustPut(made("2026-01-01T01:00:00Z"))
		n.pass(24 * time.Hour)
		require.Equal(t, "2026-01-01T01:00:00Z", n.settle())
		n.OldLevel = 8
		_, err := n.put(made("2026-01-01T01:00:00Z"))
		require.ErrorContains(t, err, "is never due", "replicas of the previous version reject it")
		n.OldLevel = 0
		changed := made("2026-01-01T01:00:00Z")
		changed.Body = []byte("another")
		answer, err := n.put(changed)
		require.NoError(t, err)
		require.Nil(t, answer.GetNextAt())
		n.pass(48 * time.Hour)
		require.Empty(t, n.settle())
		require.Equal(t, "01:00:00", n.ledger())
		require.Equal(t, "another", string(do[*flotillav1.GetScheduleResponse](n, &flotillav1.GetScheduleRequest{Name: "s"}).GetSchedule().GetBody()))
		_, err = n.put(once("2026-01-01T02:00:00Z"))
		require.ErrorContains(t, err, "its time has passed", "a different time in the past is still rejected")
	}
}

// The run history drops its oldest entries, and is deleted together with its schedule.
func TestRunHistoryDropsItsOldestEntries(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	n.mustPut(every(time.Second))
	for range 150 {
		n.pass(time.Second)
		n.settle()
	}
	runs := do[*flotillav1.ListRunsResponse](n, &flotillav1.ListRunsRequest{Name: "s"}).GetRuns()
	require.Len(t, runs, 100)
	require.EqualValues(t, 150, runs[0].GetNumber())
	require.Len(t, n.Rows, 102, "100 history entries, the schedule's state, and the time ranges that have run")
	do[*flotillav1.DeleteScheduleResponse](n, &flotillav1.DeleteScheduleRequest{Name: "s"})
	require.Empty(t, n.Rows)
}

func TestInvalidSchedulesAreRejected(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	large := every(time.Minute)
	large.Body = make([]byte, 256<<10+1)
	attributes := every(time.Minute)
	attributes.Attributes = map[string]string{"x": strings.Repeat("x", 16<<10)}
	for message, s := range map[string]*flotillav1.Schedule{
		"is never due":                 cron("0 0 30 2 *", ""),
		"its time has passed":          {When: &flotillav1.Schedule_At{At: timestamppb.New(moment(t, "2025-01-01T00:00:00Z"))}},
		"time zone name, such as":      cron("0 0 * * *", "Europe/Nowhere"),
		"must be a case-sensitive":     cron("0 0 * * *", "Local"),
		"must not contain a time zone": cron("CRON_TZ=UTC 0 0 * * *", ""),
		"is invalid: expected minute":  cron("0 0 * *", ""),
		"end of range":                 cron("0 24 * * *", ""),
		"use `every`":                  cron("@every 5m", ""),
		"must be 1 s to 365 d":         every(time.Millisecond),
		"must set cron, every or at":   {},
		"applies only to cron":         {When: every(time.Minute).GetWhen(), Zone: "UTC"},
		"message_body_bytes_max":       large,
		"message_attributes_bytes_max": attributes,
		"must be 0 to 100":             {When: every(time.Minute).GetWhen(), CatchUp: proto.Uint32(101)},
		"overlap must be allowed":      {When: every(time.Minute).GetWhen(), CatchUp: proto.Uint32(2)},
		"time between two runs":        {When: every(time.Minute).GetWhen(), Jitter: durationpb.New(time.Minute)},
		"must be 0 s to 1 h":           {When: every(time.Minute).GetWhen(), Jitter: durationpb.New(2 * time.Hour)},
		"has the unknown value 9":      {When: every(time.Minute).GetWhen(), Overlap: 9},
	} {
		_, err := n.put(s)
		require.ErrorContains(t, err, message)
		require.True(t, mvcc.IsRefusal(err))
	}
	require.Empty(t, n.Rows)
	_, err := n.Do(t, &flotillav1.RunScheduleRequest{Name: "s"})
	require.ErrorIs(t, err, schedule.ErrNotFound)
}

// FuzzCron checks that any cron expression is either rejected or produces strictly increasing times.
func FuzzCron(f *testing.F) {
	for _, line := range []string{"* * * * *", "30 2 * * 7", "0 0 29 2 *", "*/7 1-5 1,15 jan-mar mon-fri", "0 0 0 31 12 ?", "@hourly", "5-7 * * * 5-7/2"} {
		f.Add(line, int64(1_774_746_000))
	}
	f.Fuzz(func(t *testing.T, line string, from int64) {
		if from < 0 || from > 4_000_000_000 {
			return
		}
		n := newNamespace(t, "2026-01-01T00:00:00Z")
		n.Time = uint64(from) * 1000
		if _, err := n.put(cron(line, "Europe/Berlin")); err != nil {
			require.True(t, mvcc.IsRefusal(err), "%v", err)
			return
		}
		last := n.Time
		for _, at := range do[*flotillav1.GetScheduleResponse](n, &flotillav1.GetScheduleRequest{Name: "s", Next: 10}).GetNext() {
			require.Greater(t, uint64(at.AsTime().UnixMilli()), last)
			last = uint64(at.AsTime().UnixMilli())
		}
	})
}

func TestUnfinishedManualRunsAreLimited(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	n.mustPut(every(time.Hour))
	run := &flotillav1.RunScheduleRequest{Name: "s"}
	for range 10_000 {
		do[*flotillav1.RunScheduleResponse](n, run)
	}
	_, err := n.Do(t, run)
	require.ErrorContains(t, err, "schedule_unfinished_runs_max")
	require.True(t, mvcc.IsRefusal(err))
}

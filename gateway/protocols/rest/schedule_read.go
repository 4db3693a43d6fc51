package rest

import (
	"net/http"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
)

type scheduleList struct {
	Schedules []scheduleInfo `json:"schedules" doc:"The schedules, sorted by name."`
	More      bool           `json:"more,omitempty" doc:"More schedules follow: pass the last name as after."`
}

// scheduleInfo uses the names and formats of scheduleParams.
type scheduleInfo struct {
	Name       string            `json:"name" doc:"The schedule's name."`
	Paused     bool              `json:"paused" doc:"Whether the schedule is paused."`
	Queue      string            `json:"queue,omitempty" doc:"The queue. If the caller cannot send to it, a list has only name and paused."`
	Cron       string            `json:"cron,omitempty" doc:"The cron expression."`
	Every      string            `json:"every,omitempty" doc:"The interval between runs, such as 15m0s."`
	At         *time.Time        `json:"at,omitempty" doc:"The time of a one-off run."`
	Zone       string            `json:"zone,omitempty" doc:"The time zone of the cron expression."`
	EndsAt     *time.Time        `json:"ends_at,omitempty" doc:"The schedule does not run after this time."`
	Jitter     string            `json:"jitter,omitempty" doc:"The maximum random delay for each run."`
	Overlap    string            `json:"overlap,omitempty" doc:"skip (the default), queue-one or allow."`
	CatchUp    *uint32           `json:"catch_up,omitempty" doc:"How many missed runs are sent. The default is 1."`
	Body       string            `json:"body,omitempty" doc:"The message body, if it is UTF-8."`
	BodyBase64 []byte            `json:"body_base64,omitempty" doc:"The message body, if it is not UTF-8."`
	Attributes map[string]string `json:"attributes,omitempty" doc:"The message attributes."`
	Group      string            `json:"group,omitempty" doc:"The message group."`
	Priority   uint32            `json:"priority,omitempty" doc:"The message priority."`
	Next       []time.Time       `json:"next,omitempty" doc:"The times of the upcoming runs."`
	Skipping   string            `json:"skipping,omitempty" doc:"The reason, while runs are being skipped."`
}

type runList struct {
	Runs []scheduleRun `json:"runs" doc:"The latest 100 entries, newest first."`
}

type scheduleRun struct {
	DueAt     time.Time  `json:"due_at" doc:"The scheduled time of the run, or of the first skipped run."`
	MessageID string     `json:"message_id,omitempty" doc:"The ID of the sent message."`
	SentAt    *time.Time `json:"sent_at,omitempty" doc:"When it was sent."`
	Manual    bool       `json:"manual,omitempty" doc:"Whether a request triggered the run."`
	Active    bool       `json:"active,omitempty" doc:"Whether the message is still in the queue."`
	Waiting   bool       `json:"waiting,omitempty" doc:"Whether the run is deferred until the previous run finishes."`
	Skipped   string     `json:"skipped,omitempty" doc:"Why runs were skipped: overlap, missed or queue full."`
	Count     string     `json:"count,omitempty" doc:"The number of skipped runs. After a long gap, it is a lower bound."`
	LastDueAt *time.Time `json:"last_due_at,omitempty" doc:"The scheduled time of the last skipped run."`
}

// getSchedule serves GET /v1/schedules/{schedule}.
func (h *Handler) getSchedule(w http.ResponseWriter, r *http.Request, t target) error {
	got, err := executeRead[*flotillav1.GetScheduleResponse](h, r, t, &flotillav1.GetScheduleRequest{Namespace: t.namespace, Name: t.name, Next: t.query.uint32("next")})
	if err != nil {
		return err
	}
	if got.GetSchedule() == nil {
		return schedule.ErrNotFound
	}
	return writeJSON(w, scheduleInfoOf(got))
}

// listSchedules serves GET /v1/schedules.
func (h *Handler) listSchedules(w http.ResponseWriter, r *http.Request, t target) error {
	page, err := executeRead[*flotillav1.ListSchedulesResponse](h, r, t, &flotillav1.ListSchedulesRequest{
		Namespace: t.namespace, Prefix: t.query.text("prefix"), After: t.query.text("after"), Limit: t.query.uint32("limit"),
	})
	if err != nil {
		return err
	}
	list := scheduleList{Schedules: []scheduleInfo{}, More: page.GetMore()}
	for _, got := range page.GetSchedules() {
		list.Schedules = append(list.Schedules, scheduleInfoOf(got))
	}
	return writeJSON(w, list)
}

// listRuns serves GET /v1/schedules/{schedule}/runs.
func (h *Handler) listRuns(w http.ResponseWriter, r *http.Request, t target) error {
	history, err := executeRead[*flotillav1.ListRunsResponse](h, r, t, &flotillav1.ListRunsRequest{Namespace: t.namespace, Name: t.name})
	if err != nil {
		return err
	}
	list := runList{Runs: []scheduleRun{}}
	for _, run := range history.GetRuns() {
		list.Runs = append(list.Runs, scheduleRun{
			DueAt: run.GetDueAt().AsTime(), MessageID: optionalNumber(run.GetMessageId()), SentAt: optionalTime(run.GetSentAt()),
			Manual: run.GetManual(), Active: run.GetGoing(), Waiting: run.GetWaits(),
			Skipped: run.GetSkipped(), Count: optionalNumber(run.GetCount()), LastDueAt: optionalTime(run.GetLastDueAt()),
		})
	}
	return writeJSON(w, list)
}

func scheduleInfoOf(got *flotillav1.GetScheduleResponse) scheduleInfo {
	s := got.GetSchedule()
	info := scheduleInfo{
		Name: s.GetName(), Paused: s.GetPaused(), Queue: s.GetQueue(), Cron: s.GetCron(), Every: optionalDuration(s.GetEvery()),
		At: optionalTime(s.GetAt()), Zone: s.GetZone(), EndsAt: optionalTime(s.GetEndsAt()), Jitter: optionalDuration(s.GetJitter()),
		CatchUp: s.CatchUp, Attributes: s.GetAttributes(), Group: s.GetGroup(), Priority: s.GetPriority(), Skipping: got.GetSkipping().GetSkipped(),
	}
	info.Body, info.BodyBase64 = text(s.GetBody())
	if i := int(s.GetOverlap()) - 1; i >= 0 && i < len(overlapNames()) {
		info.Overlap = overlapNames()[i]
	}
	for _, at := range got.GetNext() {
		info.Next = append(info.Next, at.AsTime())
	}
	return info
}

func optionalTime(at *timestamppb.Timestamp) *time.Time {
	if at == nil {
		return nil
	}
	return new(at.AsTime())
}

func optionalDuration(d *durationpb.Duration) string {
	if d == nil {
		return ""
	}
	return d.AsDuration().String()
}

func optionalNumber(n uint64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatUint(n, 10)
}

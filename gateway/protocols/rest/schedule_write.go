package rest

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

type savedSchedule struct {
	NextAt *time.Time `json:"next_at,omitempty" doc:"The time of the next run, unless the schedule has finished."`
}

// putSchedule serves PUT /v1/schedules/{schedule}.
func (h *Handler) putSchedule(w http.ResponseWriter, r *http.Request, t target) error {
	s, fence := t.query.schedule(t.name), t.query.fence()
	err := cmp.Or(t.query.err, checkContent(r))
	if err != nil {
		return err
	}
	if s.Attributes, err = attributesOf(r); err != nil {
		return err
	}
	if s.Body, err = h.readBody(w, r, t.limits); err != nil {
		return err
	}
	saved, err := executeUnconditional[*flotillav1.PutScheduleResponse](h, r, t, &flotillav1.PutScheduleRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Schedule: s, Fence: fence,
	})
	if err != nil {
		return err
	}
	return writeJSON(w, savedSchedule{NextAt: optionalTime(saved.GetNextAt())})
}

// overlapNames lists the policies in the order of their numbers, starting at OVERLAP_SKIP.
func overlapNames() []string { return []string{"skip", "queue-one", "allow"} }

// schedule parses the parameters that define a schedule.
func (p *params) schedule(name string) *flotillav1.Schedule {
	s := &flotillav1.Schedule{
		Name: name, Queue: p.text("queue"), Zone: p.text("zone"), Group: p.text("group"), Priority: p.uint32("priority"),
		Jitter: p.duration("jitter"), EndsAt: p.time("ends_at"), Paused: p.bool("paused"),
		Overlap: flotillav1.Overlap(slices.Index(overlapNames(), p.Get("overlap")) + 1),
	}
	if p.Has("overlap") && s.GetOverlap() == flotillav1.Overlap_OVERLAP_UNSPECIFIED {
		p.refuse(&mvcc.InvalidError{Field: "overlap", Message: "must be skip, queue-one or allow"})
	}
	if p.Get("catch_up") != "" {
		s.CatchUp = new(p.uint32("catch_up"))
	}
	switch cron, every, at := p.Has("cron"), p.Has("every"), p.Has("at"); {
	case cron && !every && !at:
		s.When = &flotillav1.Schedule_Cron{Cron: p.text("cron")}
	case every && !cron && !at:
		s.When = &flotillav1.Schedule_Every{Every: p.duration("every")}
	case at && !cron && !every:
		s.When = &flotillav1.Schedule_At{At: p.time("at")}
	default:
		p.refuse(&mvcc.InvalidError{Field: "query", Message: "must contain exactly one of cron, every and at"})
	}
	return s
}

// runSchedule serves POST /v1/schedules/{schedule}/runs.
func (h *Handler) runSchedule(w http.ResponseWriter, r *http.Request, t target) error {
	run, err := executeUnconditional[*flotillav1.RunScheduleResponse](h, r, t, &flotillav1.RunScheduleRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: t.name, Fence: t.query.fence(),
	})
	if err != nil {
		return err
	}
	return writeJSON(w, sentMessage{ID: run.GetMessageId()})
}

// setPaused returns the handler that pauses or resumes a schedule.
func setPaused(paused bool) func(*Handler, http.ResponseWriter, *http.Request, target) error {
	return func(h *Handler, w http.ResponseWriter, r *http.Request, t target) error {
		_, err := executeUnconditional[*flotillav1.PauseScheduleResponse](h, r, t, &flotillav1.PauseScheduleRequest{
			Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: t.name, Resume: !paused, Fence: t.query.fence(),
		})
		if err == nil {
			w.WriteHeader(http.StatusNoContent)
		}
		return err
	}
}

// deleteSchedule serves DELETE /v1/schedules/{schedule}.
func (h *Handler) deleteSchedule(w http.ResponseWriter, r *http.Request, t target) error {
	response, err := executeUnconditional[*flotillav1.DeleteScheduleResponse](h, r, t, &flotillav1.DeleteScheduleRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: t.name, Fence: t.query.fence(),
	})
	if err != nil {
		return err
	}
	return writeJSON(w, removal{Deleted: response.GetDeleted()})
}

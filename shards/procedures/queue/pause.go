package queue

import (
	"cmp"
	"strings"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A pause is a delivery limit of zero (limit.go, group.go), so it holds for every kind of consumer, and its end signals them like any
// other increase in capacity (Q5). It also stops the clock that measures retention (retention.go).

// levelPauses is the feature level from which queues and groups can be paused, groups can override limits, and groups can be listed.
const levelPauses = 13

const (
	pausedByBytesMax = 512
	// briefReasonBytesMax is how much of a pause's reason is kept in a namespace that has no space for all of it.
	briefReasonBytesMax = 128
)

// declareControl declares an operation that operators need during an incident, which may well have filled the namespace. It is
// therefore exempt from the storage quota, and has its own check (see checkSpace).
func declareControl[R named](number uint8, check func(R) error) procedure.Declaration[R] {
	d := declare(number, manages, check).FreeingSpace()
	d.Level = levelPauses
	return d
}

func declarePause(number uint8) procedure.Declaration[*flotillav1.PauseQueueRequest] {
	d := declareControl(number, func(req *flotillav1.PauseQueueRequest) error {
		return cmp.Or(checkGrouped(req), procedure.CheckSize("pause_reason_bytes_max", len(req.GetReason()), reasonBytesMax, "use a shorter reason"))
	})
	d.Fill = func(req *flotillav1.PauseQueueRequest, with procedure.Filling) error {
		// Tenants choose the names of their keys, so the name comes last, where it cannot pass for another caller.
		if req.By = with.Caller(); with.KeyName != "" {
			req.By += " (" + with.KeyName + ")"
		}
		req.By = beginningOf(req.GetBy(), pausedByBytesMax)
		return nil
	}
	return d
}

// beginningOf truncates a text without splitting a character.
func beginningOf(text string, bytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytes)], "")
}

func pauseQueue(tx procedure.Tx, req *flotillav1.PauseQueueRequest) (*flotillav1.PauseQueueResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	if current := q.pauseOf(req.Group); current != nil {
		return &flotillav1.PauseQueueResponse{Pause: current, AlreadyPaused: true}, nil
	}
	if err := q.checkSpace(req.Group); err != nil {
		return nil, err
	}

	q.change()
	pause := &flotillav1.QueuePause{Id: tx.NextToken(), By: req.GetBy(), Reason: req.GetReason(), At: procedure.Time(tx.TimeMS())}
	if !procedure.FitsOptionalText(tx, len(pause.GetReason())) {
		pause.Reason = beginningOf(pause.GetReason(), briefReasonBytesMax)
	}
	if req.Group == nil {
		q.PausedSinceMs = max(tx.ClockMS(), 1)
		procedure.WriteRow(tx, pauseKey(q.name), pause)
	} else {
		q.PausedGroups++
		q.GroupsWerePaused = true
		q.changeOverride(req.GetGroup(), func(o *internalv1.QueueOverride) { o.Pause, o.PausedSinceMs = pause, max(q.queueClockMS(), 1) })
	}
	s.save()
	return &flotillav1.PauseQueueResponse{Pause: pause}, nil
}

func unpauseQueue(tx procedure.Tx, req *flotillav1.UnpauseQueueRequest) (*flotillav1.UnpauseQueueResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	current := q.pauseOf(req.Group)
	if req.GetIfPause() != 0 && req.GetIfPause() != current.GetId() {
		return nil, errOtherPause
	}
	if current == nil {
		return &flotillav1.UnpauseQueueResponse{}, nil
	}

	q.change()
	if req.Group == nil {
		q.restartQueueClock()
		tx.DeleteRow(pauseKey(q.name))
	} else {
		q.PausedGroups--
		q.restartLaneClocks(req.GetGroup())
		q.changeOverride(req.GetGroup(), func(o *internalv1.QueueOverride) { o.Pause, o.PausedSinceMs = nil, 0 })
	}
	s.save()
	return &flotillav1.UnpauseQueueResponse{WasPaused: true}, nil
}

// paused reports whether the whole queue is paused.
func (q *queue) paused() bool { return q.GetPausedSinceMs() != 0 }

// groupPaused reports whether a group itself is paused.
func (q *queue) groupPaused(group string) bool {
	return q.GetPausedGroups() > 0 && q.override(group).GetPause() != nil
}

// pausedFor reports whether a pause of either kind holds for a group's messages.
func (q *queue) pausedFor(group string) bool { return q.paused() || q.groupPaused(group) }

// pauseOf returns the pause of a group, or of the queue if group is nil. It returns nil if there is none.
func (q *queue) pauseOf(group *string) *flotillav1.QueuePause {
	switch {
	case group != nil:
		return q.override(*group).GetPause()
	case q.paused():
		return procedure.ReadRow[flotillav1.QueuePause](q.rows, pauseKey(q.name))
	}
	return nil
}

// markWithheld marks the messages that a pause keeps out of the response to a retried receive. They stay in flight until their
// visibility timeout, because the caller may have received an earlier response after all. That timeout is not a failed attempt.
func (q *queue) markWithheld(d *delivery) {
	for _, given := range d.GetMessages() {
		given.Withheld = q.pausedFor(given.GetGroup())
	}
}

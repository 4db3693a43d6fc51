package scrape

import (
	"context"
	"slices"
	"unicode/utf8"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/services/push"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// readTriggers reads the triggers that the caller may see, if the namespace has any.
func (s *Scraper) readTriggers(ctx context.Context, ns *namespace) error {
	if ns.size.GetTriggers() == 0 || s.sender == nil {
		return nil
	}
	if bytes := int(ns.size.GetTriggers()) * queueBytes; bytes > intercept.SmallAnswerBytes {
		if err := intercept.HoldOf(ctx).Add(bytes); err != nil {
			return err
		}
	}
	p, _ := tenancy.FromContext(ctx)
	for _, prefix := range p.Permissions.Prefixes(tenancy.ActionQueueSend|tenancy.ActionInspect, ns.name) {
		if !utf8.Valid(prefix) {
			continue
		}
		page, err := push.NewTriggerService(s.sender).ListTriggers(ctx, &flotillav1.ListTriggersRequest{Namespace: ns.name, Prefix: string(prefix)})
		if err != nil && apierr.ReasonOf(err) != flotillav1.Reason_REASON_INVALID_FIELD { // the prefix may be longer than any name
			return err
		}
		ns.triggers = append(ns.triggers, slices.DeleteFunc(page.GetTriggers(), func(t *flotillav1.Trigger) bool { return t.GetSettings() == nil })...)
	}
	return nil
}

func (r *report) writeTriggers(w *writer) {
	type trigger = *flotillav1.Trigger
	each := func(name, help string, value func(trigger) float64) {
		w.begin("flotilla_trigger_"+name, help)
		for _, ns := range r.namespaces {
			for _, t := range ns.triggers {
				w.add(value(t), "ns", ns.name, "trigger", t.GetName())
			}
		}
	}
	each("lag_seconds", "Time since the trigger last had nothing to send.", func(t trigger) float64 { return t.GetLag().AsDuration().Seconds() })
	each("lag_revisions", "Revisions that the trigger still has to read.", func(t trigger) float64 { return float64(t.GetLagRevisions()) })
	each("paused", "1 while the trigger is paused.", func(t trigger) float64 { return flag(t.GetPauseReason() != 0) })
	each("backlog_bytes", "Size of the unsent changes that the trigger keeps apart from the history.", func(t trigger) float64 { return float64(t.GetBacklogBytes()) })
	each("backlog_bytes_max", "Size to which the trigger's backlog can grow.", func(t trigger) float64 { return float64(t.GetBacklogBytesMax()) })
	each("overflowed", "1 while the trigger has lost changes, and nobody has accepted the gap.", func(t trigger) float64 {
		return flag(t.GetState() == flotillav1.TriggerState_TRIGGER_STATE_OVERFLOWED)
	})
	each("sent_messages_total", "Messages that the trigger has sent.", func(t trigger) float64 { return float64(t.GetSent()) })
	each("gaps_total", "Gaps that the trigger has reported for lost changes.", func(t trigger) float64 { return float64(t.GetGaps()) })
}

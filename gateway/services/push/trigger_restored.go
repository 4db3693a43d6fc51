package push

import (
	"context"
	"crypto/rand"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// triggers resumes a namespace's triggers by the same rules as its targets. There are few, so they need no pages.
func (r *resumption) triggers(ctx context.Context, ns namespace, original string) error {
	all, err := r.readTriggers(ctx, ns, &internalv1.ReadTriggersRequest{})
	if err != nil {
		return err
	}
	for _, t := range all {
		result := &adminv1.RestoredPushTarget{Tenant: string(ns.tenant), Namespace: ns.name, Queue: t.GetSettings().GetQueue(), Trigger: t.GetName()}
		switch location := t.GetOwner().GetLocation(); {
		case t.GetPaused() != 0 && t.GetPaused() != triggerRestored:
			continue
		case location == original, location == r.location(ns) && t.GetPaused() == triggerRestored:
			if result.Problem, err = r.resumeTrigger(ctx, ns, t); err != nil {
				return err
			}
		case r.isOfEarlierCluster(location, original):
			result.Problem = "an earlier restore had paused it before the backup: the tenant must resume or pause the trigger"
		default:
			continue
		}
		r.targets = append(r.targets, result)
	}
	return nil
}

func (r *resumption) resumeTrigger(ctx context.Context, ns namespace, t *internalv1.TriggerRecord) (problem string, err error) {
	if t.GetOverflowed() {
		return "its backlog has overflowed: the tenant must accept the gap", nil
	}
	revoked, err := r.isTriggerRevoked(ctx, ns, t)
	if revoked {
		return "its credential is no longer valid: the tenant must resume the trigger", nil
	}
	if err != nil || r.dryRun {
		return "", err
	}
	t.Owner.Location = r.location(ns)
	_, err = route.DoInternal[*internalv1.ChangeTriggerResponse](ctx, r.cfg.Exec, ns.id, &internalv1.ChangeTriggerRequest{
		Namespace: ns.name, Name: t.GetName(), RequestId: rand.Text(), Change: internalv1.TriggerChange_TRIGGER_CHANGE_RESUME,
		Settings: t.GetSettings(), Owner: t.GetOwner(), IfVersion: new(t.GetVersion()),
	}, nil)
	if described, _ := refusal.Of(err); described.Reason == flotillav1.Reason_REASON_VERSION_MISMATCH {
		return "it was changed in the meantime: check it with 'flotilla trigger get'", nil
	}
	return "", err
}

package push

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// resumedMax is the number of targets that are read at once, and after which a page ends.
	resumedMax = 100
	// resumeTime is the time after which a page ends.
	resumeTime = 2 * time.Second
)

// ResumeRestored resumes a page of the targets that were running when their tenant was backed up, and that only the restore has
// paused. An empty tenant selects all tenants. The caller must be an operator.
//
// A target keeps its credential, so revoking that still pauses it. The page token is the last finished TENANT/NAMESPACE. If the
// page ends within a namespace, a space and the last TENANT/NAMESPACE/QUEUE follow.
func (s *Sender) ResumeRestored(ctx context.Context, tenant tenancy.TenantID, token string, dryRun bool) (*adminv1.ResumePushTargetsResponse, error) {
	finished, unfinished, _ := strings.Cut(token, " ")
	list, next, err := s.cfg.Catalog.RestoredNamespaces(ctx, tenant, finished)
	if err != nil {
		return nil, err
	}
	r := &resumption{Sender: s, dryRun: dryRun}
	began := time.Now()
	for _, ns := range list {
		name := string(ns.Tenant) + "/" + ns.Name
		after, continues := strings.CutPrefix(unfinished, name+"/")
		if !continues {
			after = ""
		}
		if after, err = r.namespace(ctx, ns, after, began); err != nil {
			return nil, err
		}
		if after != "" {
			next = finished + " " + name + "/" + after
			break
		}
		if finished = name; r.isFull(began) {
			next = finished
			break
		}
	}
	return &adminv1.ResumePushTargetsResponse{Targets: r.targets, NextPageToken: next}, nil
}

// A resumption is one page of ResumeRestored.
type resumption struct {
	*Sender
	dryRun  bool
	targets []*adminv1.RestoredPushTarget
}

func (r *resumption) isFull(began time.Time) bool {
	return len(r.targets) >= resumedMax || time.Since(began) > resumeTime
}

// namespace resumes a page of a namespace's targets. It returns the queue to continue after, or "" at the end.
func (r *resumption) namespace(ctx context.Context, restored backups.RestoredNamespace, after string, began time.Time) (next string, err error) {
	tenant, err := r.cfg.Catalog.Tenant(ctx, restored.Tenant)
	if errors.Is(err, tenancy.ErrTenantNotFound) || err == nil && tenant.State == tenants.Deleting {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	ctx = meter.Within(tenancy.NewContext(ctx, principalOf(tenant))) // the tenant's rate limits do not apply to an operator
	ns := namespace{id: restored.ID, tenant: restored.Tenant, name: restored.Name}
	page, err := route.DoInternal[*internalv1.ListPushResponse](ctx, r.cfg.Exec, ns.id, &internalv1.ListPushRequest{Namespace: ns.name, After: after, Limit: resumedMax}, nil)
	if err == nil && after == "" {
		err = r.triggers(ctx, ns, restored.Original)
	}
	if errors.Is(err, tenancy.ErrNamespaceNotFound) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	for _, view := range page.GetViews() {
		switch next = view.GetQueue(); {
		case r.pausedByRestore(view, ns, restored.Original):
			if err := r.resume(ctx, ns, view); err != nil {
				return "", err
			}
		case r.pausedByEarlierRestore(view, restored.Original):
			r.targets = append(r.targets, &adminv1.RestoredPushTarget{
				Tenant: string(ns.tenant), Namespace: ns.name, Queue: next,
				Problem: "an earlier restore had paused it before the backup: the tenant must resume or pause the target",
			})
		default:
			continue
		}
		if r.isFull(began) {
			return next, nil
		}
	}
	if !page.GetMore() {
		next = ""
	}
	return next, nil
}

// pausedByRestore excludes the targets that were paused or disabled in the original, such as those of a fork. The state machine
// records a restore only when it next uses the target.
func (r *resumption) pausedByRestore(view *internalv1.PushView, ns namespace, original string) bool {
	location, reason := view.GetRecord().GetOwner().GetLocation(), view.GetStatus().GetPaused()
	recorded := reason == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_RESTORED
	setAgain := recorded && location == r.location(ns) // its lost secrets were supplied after the restore
	return !view.GetStatus().GetDisabled() && (setAgain || location == original && (recorded || reason == 0))
}

// pausedByEarlierRestore reports whether the original was itself restored from another cluster, and nobody had resumed the target
// there. Such a target may belong to a fork, so it is not resumed. It may also be needed, so the operator must learn of it.
func (r *resumption) pausedByEarlierRestore(view *internalv1.PushView, original string) bool {
	reason := view.GetStatus().GetPaused()
	return r.isOfEarlierCluster(view.GetRecord().GetOwner().GetLocation(), original) && !view.GetStatus().GetDisabled() &&
		(reason == 0 || reason == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_RESTORED)
}

func (r *resumption) isOfEarlierCluster(location, original string) bool {
	setIn, _, _ := strings.Cut(location, "/")
	backedUp, _, _ := strings.Cut(original, "/")
	return setIn != backedUp && setIn != r.cfg.ClusterID
}

// resume resumes a target, or records why it cannot deliver.
func (r *resumption) resume(ctx context.Context, ns namespace, view *internalv1.PushView) error {
	owner := proto.CloneOf(view.GetRecord().GetOwner())
	hasSecrets, err := HasSecrets(ctx, r.cfg.Catalog, ns.tenant, view.GetRecord())
	if err != nil {
		return err
	}
	revoked, err := r.isRevoked(ctx, ns, view.GetQueue(), owner)
	if err != nil {
		return err
	}
	result := &adminv1.RestoredPushTarget{Tenant: string(ns.tenant), Namespace: ns.name, Queue: view.GetQueue()}
	switch {
	case !hasSecrets:
		result.Problem = "its secrets were not restored: the tenant must set the target again"
	case revoked:
		result.Problem = "its credential is no longer valid: the tenant must resume the target"
	case !r.dryRun:
		owner.Location = r.location(ns)
		_, err := route.DoInternal[*internalv1.ChangePushResponse](ctx, r.cfg.Exec, ns.id, &internalv1.ChangePushRequest{
			Namespace: ns.name, Queue: view.GetQueue(), RequestId: rand.Text(), Change: internalv1.PushChange_PUSH_CHANGE_RESUME,
			Record: &internalv1.PushTargetRecord{Owner: owner}, IfVersion: new(view.GetRecord().GetVersion()),
		}, nil)
		switch described, _ := refusal.Of(err); {
		case err == nil:
		case described.Reason == flotillav1.Reason_REASON_VERSION_MISMATCH, described.Reason == flotillav1.Reason_REASON_PUSH_TARGET_NOT_FOUND:
			result.Problem = "it was changed in the meantime: check it with 'flotilla push get'"
		default:
			return err
		}
	}
	r.targets = append(r.targets, result)
	return nil
}

package route

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/reports"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Reports returns the reports of this node's configuration watchers.
func (e *Executor) Reports() *reports.Tracker { return e.router.cfg.Reports }

// ConfigStatus summarizes the reports of a document's watchers. It is authorized, limited and billed as a GetConfig that also
// visits a row for each watcher.
func (e *Executor) ConfigStatus(ctx context.Context, req *flotillav1.GetConfigStatusRequest) (*flotillav1.GetConfigStatusResponse, error) {
	a, response, err := e.doOnce(ctx, &flotillav1.GetConfigRequest{Namespace: req.GetNamespace(), Name: req.GetName(), WithoutBody: true}, 1)
	state, err := as[*flotillav1.GetConfigResponse](response, err)
	if err != nil {
		return nil, err
	}
	ctx, cancel := retry.WithDeadline(ctx)
	defer cancel()
	d := reports.Document{
		Tenant: a.tenant, Namespace: a.route.Namespace, Name: req.GetName(), Version: cmp.Or(state.GetRollout().GetVersion(), state.GetCurrentVersion()),
	}
	if state.GetRollout() != nil {
		// An older node does not return the seed, which is the version unless the rollout has replaced another.
		d.Rollout = &internalv1.ConfigRollout{Rollout: state.GetRollout(), Seed: cmp.Or(state.GetRolloutSeed(), d.Version)}
		rolledOut := &flotillav1.GetConfigRequest{Name: d.Name, Version: d.Version, WithoutBody: true}
		if state, err = as[*flotillav1.GetConfigResponse](e.askFor(ctx, a, rolledOut)); err != nil {
			return nil, err
		}
	}
	d.PublishTime = state.GetDocument().GetPublishTime().AsTime()
	status, examined, err := e.Reports().Status(ctx, d)
	if err != nil {
		return nil, err
	}
	if tenant := a.counted.Tenant(); tenant != nil {
		tenant.Answered(meter.Cost{Bytes: proto.Size(status)}.Visiting(uint64(examined)))
	}
	return status, nil
}

// beginWatcher counts a wait for configuration. It returns nil for other waits.
func (e *Executor) beginWatcher(a *admitted) *reports.Wait {
	req, ok := a.request.(*flotillav1.FetchConfigsRequest)
	switch {
	case !ok:
		return nil
	case req.GetStopped():
		e.Reports().Stop(a.tenant, a.route.Namespace, req)
		return nil
	default:
		return e.Reports().Begin(a.tenant, a.route.Namespace, req)
	}
}

// beginLongPoll is beginWatcher for a call of its own. A one-time read is not a watcher.
func (e *Executor) beginLongPoll(a *admitted) *reports.Wait {
	if req, ok := a.request.(*flotillav1.FetchConfigsRequest); !ok || a.waitTime() == 0 && !req.GetStopped() {
		return nil
	}
	return e.beginWatcher(a)
}

// endLongPoll records how the long poll of a watcher ended. watcher may be nil.
func endLongPoll(ctx context.Context, watcher *reports.Wait, response proto.Message, err error) {
	switch {
	case watcher == nil:
	case ctx.Err() != nil:
		watcher.Cancel()
	default:
		watcher.End(err == nil && proto.Size(response) > 0, err) // the response is empty after a timeout
	}
}

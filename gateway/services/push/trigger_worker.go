package push

import (
	"context"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// batchInterval is the delay after a batch that has caught up. Changes that arrive meanwhile share the next commit.
	batchInterval = 20 * time.Millisecond
	// On each node, a tenant's triggers use at most one in this many of its requests and bytes per second, so that a backlog
	// does not throttle its clients.
	requestShare = 4
	byteShare    = 2
	// batchesPerByteRate keeps a batch much smaller than a second's worth of the tenant's bytes.
	batchesPerByteRate = 10
)

var errTriggersWait = errors.New("the tenant is suspended, or its triggers have used their share of its rates")

// A triggerWorker proposes the batches of one namespace's triggers. The cursors are in the state machine, so it is harmless if
// several nodes do so, or if the outcome of a batch is unknown.
type triggerWorker struct {
	*Sender
	ns   namespace
	wake chan struct{}
	// triggers is the last list that was read, or nil if it is outdated.
	triggers []*internalv1.TriggerRecord
}

// NotifyTriggers reports that a namespace's triggers have changes to send. It does not block. Triggers make no outgoing requests,
// so they ignore Config.Off.
func (s *Sender) NotifyTriggers(id tenancy.NamespaceID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w, life := s.triggerWorkers[id], s.life
	if w != nil {
		poke(w.wake)
	}
	if w != nil || life == nil || s.draining.Load() || len(s.triggerWorkers) >= workersMax {
		return
	}
	w = &triggerWorker{Sender: s, wake: make(chan struct{}, 1)}
	s.triggerWorkers[id] = w
	s.running.Go(func() {
		err := w.run(life.triggers, id)
		s.mu.Lock()
		delete(s.triggerWorkers, id)
		s.mu.Unlock()
		if err != nil { // the namespace signals again later
			s.cfg.Log.Debug("triggers postponed", "namespace_id", uint64(id), "err", err)
		} else if len(w.wake) > 0 {
			s.NotifyTriggers(id)
		}
	})
}

// run returns once the triggers have been idle or blocked for a second.
func (w *triggerWorker) run(ctx context.Context, id tenancy.NamespaceID) (err error) {
	if w.ns, err = w.findNamespace(ctx, id); err != nil {
		return err
	}
	backoff := pacing.Backoff{First: batchInterval, Max: linger}
	for delay := backoff.Max; ; {
		response, err := w.advance(ctx)
		if err != nil {
			return err
		}
		// A queue that has just accepted messages probably has a consumer, so it is tried again before the next reminder.
		if delay = backoff.Next(delay); len(response.GetSentBytes()) > 0 {
			delay = backoff.First
		}
		if response.GetMore() || response.GetUnchecked() {
			continue
		}
		if !pacing.Sleep(ctx, batchInterval) {
			return ctx.Err()
		}
		wait := linger
		if response.GetBlocked() {
			wait = delay
		}
		select {
		case <-w.wake:
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(wait):
			if wait == linger {
				return nil
			}
		}
	}
}

// advance admits, runs and bills one batch. Like a client's batch of messages, it counts as one request.
func (w *triggerWorker) advance(ctx context.Context) (*internalv1.AdvanceTriggersResponse, error) {
	ctx, cancel := retry.WithDeadline(ctx)
	defer cancel()
	tenant, err := w.cfg.Catalog.Tenant(ctx, w.ns.tenant)
	if err != nil {
		return nil, err
	}
	p := principalOf(tenant)
	counted, err := w.cfg.Exec.Meter().Tenant(p)
	if err != nil {
		return nil, err
	}
	if err := w.awaitTurn(ctx, tenant, counted); err != nil {
		return nil, err
	}
	ctx = meter.Within(tenancy.NewContext(ctx, p))
	req, err := w.checkCredentials(ctx)
	if err != nil {
		return nil, err
	}
	req.BytesMax = uint64(p.Limits.BytesPerSecond/batchesPerByteRate + min(p.Limits.BytesPerSecond, 1))
	response, err := route.DoInternal[*internalv1.AdvanceTriggersResponse](ctx, w.cfg.Exec, w.ns.id, req, nil)
	if response.GetUnchecked() || len(req.GetRevokedVersions()) > 0 {
		w.triggers = nil
	}
	total := 0
	for _, size := range response.GetSentBytes() {
		counted.Sent(int(size))
		total += int(size)
	}
	w.pace(byteShare*total, p.Limits.BytesPerSecond)
	return response, err
}

// awaitTurn waits until the tenant's rates allow a batch. It gives up on a long wait, so that one tenant cannot hold all workers.
func (w *triggerWorker) awaitTurn(ctx context.Context, tenant *tenants.Tenant, counted *meter.Tenant) error {
	if tenant.State != tenants.Active || w.pace(0, 0) > linger {
		return errTriggersWait
	}
	for wait := w.pace(requestShare, tenant.Limits.RequestsPerSecond); ; wait = batchInterval {
		if !pacing.Sleep(ctx, wait) {
			return ctx.Err()
		}
		if counted.Admit(1, 1) == nil {
			return nil
		}
	}
}

// pace returns the time until the tenant's next batch may start, and delays later batches by the time that an amount takes at a rate.
func (w *triggerWorker) pace(amount, perSecond int) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	bucket, _ := w.triggerBuckets.Get(w.ns.tenant)
	if perSecond <= 0 {
		return bucket.Debt(time.Now())
	}
	wait := bucket.Spend(time.Duration(amount)*time.Second/time.Duration(perSecond), time.Now())
	w.triggerBuckets.Add(w.ns.tenant, bucket)
	return wait
}

// checkCredentials returns a request that says which triggers may send.
func (w *triggerWorker) checkCredentials(ctx context.Context) (_ *internalv1.AdvanceTriggersRequest, err error) {
	if w.triggers == nil {
		if w.triggers, err = w.readTriggers(ctx, w.ns, &internalv1.ReadTriggersRequest{}); err != nil {
			return nil, err
		}
	}
	req := &internalv1.AdvanceTriggersRequest{Namespace: w.ns.name, Location: w.location(w.ns)}
	for _, t := range w.triggers {
		switch reason, err := w.pauseReason(ctx, w.ns, t); {
		case err != nil:
			return nil, err
		case reason == 0:
			req.ValidVersions = append(req.ValidVersions, t.GetVersion())
		case reason == triggerRevoked && t.GetPaused() == 0:
			req.RevokedVersions = append(req.RevokedVersions, t.GetVersion())
		}
	}
	return req, nil
}

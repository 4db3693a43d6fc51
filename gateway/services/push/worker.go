package push

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// linger is how long an idle worker keeps its decrypted target. It also outlasts the refill of a tenant's rate
	// limit, which is forgotten with the last worker.
	linger = time.Second
	// fastBelow is the request duration below which a target may use fastPool.
	fastBelow = time.Second
	// spreadMax is the longest random delay before the failures of an unresponsive target are stored. Thousands of
	// targets can fail together, and would otherwise stay in step, delaying healthy targets with each round of retries.
	spreadMax = 2 * time.Second
	// failureBackoff is the delay after a failed operation.
	failureBackoff = 250 * time.Millisecond
	// giveUpAfter is how long a worker retries. By then, all its receipts have expired.
	giveUpAfter = time.Minute
	// receiveMax limits the messages that one operation receives, and settleWeightMax those that it settles.
	receiveMax      = 100
	settleWeightMax = 256
	// resultWeightBytes keeps the job results in one operation at about 1 MiB.
	resultWeightBytes = 4 << 10
)

var errTooManyWorkers = errors.New("the tenant has too many active push targets")

// A worker delivers the messages of one queue. It runs one operation at a time, so batches grow with the load.
type worker struct {
	*Sender
	id       queueID
	wake     chan struct{}
	signaled atomic.Bool

	finishedMu sync.Mutex
	finished   []*request

	// Only the worker's goroutine uses the remaining fields.
	ns      namespace
	account *account
	target  *target
	// requests has the running requests by receipt, and unsettled those whose results are not stored yet.
	requests  map[string]*request
	unsettled []*request
	// more is true if the queue may have deliverable messages, and weight is the expected weight of the next message.
	more          bool
	weight        int
	fast, revoked bool
	// extendAt is when to extend the running requests. synced is when an operation last succeeded.
	extendAt, synced time.Time
	// responded is true once any request got a response, or lost its connection promptly, as a poison message may.
	// Until then, results are held until settleAt.
	responded bool
	settleAt  time.Time
	// keyLimits are the limits of the API key that set the target, as of the last batch. Deliveries count toward its byte rate.
	keyLimits *tenancy.KeyLimits
}

type request struct {
	weight int
	result *internalv1.PushResult
	// job is the message's ID if it is tracked.
	job uint64
	// expiry cancels the request before its message can be redelivered, which keeps concurrency and ordering intact
	// if this node is cut off.
	expiry *time.Timer
}

// run returns once the queue is idle, or with an error if it cannot be reached.
func (w *worker) run(life *lifetime) (err error) {
	if w.ns, err = w.findNamespace(life.operations, w.id.namespace); err != nil {
		return err
	}
	if w.account = w.limiter.open(w.ns.tenant, w.wake); w.account == nil {
		return errTooManyWorkers
	}
	defer w.limiter.close(w.account)
	timer := time.NewTimer(linger)
	defer timer.Stop()
	for w.synced = time.Now(); ; {
		wait, err := w.step(life)
		idle, wake := len(w.requests) == 0 && len(w.unsettled) == 0, w.wake
		switch since := time.Since(w.synced); {
		case err != nil && (idle || len(w.requests) == 0 && since > giveUpAfter):
			return err
		case err != nil:
			w.limiter.reserve(w.account, nil, demand{}) // it must not block the tenant's wait queue meanwhile
			wait, wake = failureBackoff, nil
		case idle && !w.more && (since >= linger || !w.sends()):
			return nil
		case wait == 0:
			continue
		case idle && !w.more:
			wait = linger - since
		case len(w.requests) > 0:
			wait = min(wait, time.Until(w.extendAt))
		}
		timer.Reset(wait)
		select {
		case <-wake:
		case <-timer.C:
		case <-life.operations.Done():
			return life.operations.Err()
		}
	}
}

// step runs one operation and returns 0, or returns how long to wait if there is nothing to do.
func (w *worker) step(life *lifetime) (wait time.Duration, err error) {
	w.collect()
	if wait := min(time.Until(w.settleAt), time.Until(w.extendAt)); wait > 0 && !w.responded && w.sends() {
		w.limiter.reserve(w.account, nil, demand{})
		return wait, nil
	}
	ctx, cancel := retry.WithDeadline(life.operations)
	defer cancel()
	tenant, err := w.cfg.Catalog.Tenant(ctx, w.ns.tenant)
	if err != nil {
		return 0, err
	}
	principal := principalOf(tenant)
	principal.KeyLimits = w.keyLimits
	granted := w.reserve(ctx, principal, tenant.State == tenants.Active)
	extends := len(w.requests) > 0 && !time.Now().Before(w.extendAt)
	if granted.requests == 0 && len(w.unsettled) == 0 && !extends {
		return cmp.Or(granted.retry, giveUpAfter), nil
	}
	defer func() { w.limiter.refund(w.account, granted.requests, granted.weight) }()
	// The operation is billed but never throttled, because a result that is not stored causes a duplicate.
	messages, deadline, err := w.sync(meter.Within(tenancy.NewContext(ctx, principal)), granted, extends)
	if err != nil || len(messages) == 0 {
		return 0, err
	}
	if w.revoked, err = w.isRevoked(ctx, w.ns, w.id.name, w.target.record.GetOwner()); err == nil {
		w.keyLimits = w.keyLimitsOf(ctx, w.target.record.GetOwner())
		err = w.prepare(ctx, w.ns.tenant, w.target)
	}
	for _, m := range messages {
		r := &request{weight: queue.PushWeight(m), result: &internalv1.PushResult{Receipt: m.GetReceipt(), Version: w.target.record.GetVersion()}}
		if err != nil || w.revoked || !time.Now().Before(deadline) {
			w.unsettled = append(w.unsettled, r)
			continue
		}
		granted.requests, granted.weight = granted.requests-1, granted.weight-r.weight
		w.start(life.requests, r, m, deadline)
	}
	return 0, err
}

// principalOf returns the identity under which a tenant's messages are received and billed.
func principalOf(t *tenants.Tenant) *tenancy.Principal {
	p := &tenancy.Principal{Tenant: t.ID, Number: t.Number, Permissions: tenancy.FullAccess(), Limits: t.Limits, Weight: t.Weight}
	p.Limits.RequestBytesMax = tenancy.RequestBytesRead
	return p
}

// collect takes over the new signals and finished requests.
func (w *worker) collect() {
	w.more = w.signaled.Swap(false) || w.more
	w.finishedMu.Lock()
	finished := w.finished
	w.finished = nil
	w.finishedMu.Unlock()
	if len(finished) == 0 {
		return
	}
	weight := 0
	for _, r := range finished {
		r.expiry.Stop()
		delete(w.requests, r.result.GetReceipt())
		attempt := r.result.GetAttempt()
		w.fast = attempt.GetStatus() != 0 && attempt.GetDuration().AsDuration() < fastBelow
		crashed := attempt.GetOutcome() == flotillav1.PushOutcome_PUSH_OUTCOME_NO_RESPONSE && attempt.GetDuration().AsDuration() < fastBelow
		w.responded = w.responded || attempt.GetStatus() != 0 || crashed
		weight += r.weight
	}
	if len(w.unsettled) == 0 {
		w.settleAt = time.Now().Add(randomUpTo(spreadMax))
	}
	w.unsettled = append(w.unsettled, finished...)
	w.limiter.release(w.account, len(finished), weight)
}

// reserve gets capacity if there may be messages. Settling a message can make others deliverable.
func (w *worker) reserve(ctx context.Context, p *tenancy.Principal, active bool) grant {
	d := demand{weight: w.weight, fast: w.fast, waits: w.more}
	switch {
	case !active || !w.sends():
		w.more = false
	case w.more || len(w.unsettled) > 0:
		receive := meter.Request{Class: meter.Receive, Message: &internalv1.SyncPushRequest{Queue: w.id.name}}
		if _, err := w.cfg.Exec.Meter().AdmitRequest(ctx, p, receive); err != nil { // the tenant or the key has exceeded its bandwidth
			w.metrics.postponed(byTenant)
			w.limiter.reserve(w.account, nil, demand{})
			return grant{retry: failureBackoff}
		}
		d.requests = concurrencyDefault
		if w.target != nil { // ask for at least one, in case the concurrency was raised
			d.requests = min(max(int(w.target.record.GetSettings().GetConcurrency())-len(w.requests), 1), receiveMax)
		}
	}
	return w.limiter.reserve(w.account, &p.Limits, d)
}

// sync settles, extends and receives. It returns the messages, and when their requests must end unless they are extended.
func (w *worker) sync(ctx context.Context, granted grant, extends bool) ([]*flotillav1.Message, time.Time, error) {
	req := &internalv1.SyncPushRequest{
		Namespace: w.ns.name, Queue: w.id.name, RequestId: rand.Text(), Location: w.location(w.ns),
		Limit: uint32(granted.requests), WeightMax: uint32(granted.weight), Running: uint32(len(w.requests)), Revoked: w.revoked,
	}
	if w.target != nil {
		req.KnownVersion = w.target.record.GetVersion()
	}
	for i, weight := 0, 0; i < len(w.unsettled) && weight < settleWeightMax; i++ {
		req.Results, weight = append(req.Results, w.unsettled[i].result), weight+w.unsettled[i].weight
		weight += len(w.unsettled[i].result.GetJobResult()) / resultWeightBytes
	}
	if extends {
		req.Extend = slices.Collect(maps.Keys(w.requests))
		for _, r := range w.requests {
			if r.job != 0 {
				req.Jobs = append(req.Jobs, r.job)
			}
		}
	}
	began := time.Now()
	response, err := route.DoInternal[*internalv1.SyncPushResponse](ctx, w.cfg.Exec, w.ns.id, req, nil)
	if err != nil {
		return nil, time.Time{}, err
	}
	w.unsettled = slices.Delete(w.unsettled, 0, len(req.GetResults()))
	w.synced, w.more, w.weight = time.Now(), response.GetMore(), max(int(response.GetNextWeight()), 1)
	if response.GetRecord() != nil {
		w.target = &target{record: response.GetRecord()}
	}
	visibility := time.Duration(response.GetVisibilityMs()) * time.Millisecond
	deadline := began.Add(visibility * 9 / 10) // the rest allows for clock drift
	for _, receipt := range req.GetExtend() {
		if r := w.requests[receipt]; slices.Contains(response.GetCanceled(), r.job) {
			r.expiry.Reset(0)
		} else {
			r.expiry.Reset(time.Until(deadline))
		}
	}
	if next := began.Add(visibility/4 + randomUpTo(visibility/6)); extends || len(w.requests) == 0 || next.Before(w.extendAt) {
		w.extendAt = next
	}
	return response.GetMessages(), deadline, nil
}

func (w *worker) start(ctx context.Context, r *request, m *flotillav1.Message, deadline time.Time) {
	ctx, cancel := context.WithCancel(ctx)
	r.expiry = time.AfterFunc(time.Until(deadline), cancel)
	w.requests[m.GetReceipt()] = r
	if m.GetTracked() {
		r.job = m.GetId()
	}
	to := w.target.endpoint
	w.running.Go(func() {
		defer cancel()
		if limit := m.GetAttemptTimeout(); limit != nil { // the shard has failed the attempt by then
			defer time.AfterFunc(limit.AsDuration(), cancel).Stop()
		}
		id := webhook.ID(w.location(w.ns)+"/"+w.id.name, m.GetId())
		attempt, result := w.deliver(ctx, to, id, webhook.NewEnvelope(w.ns.name, w.id.name, m))
		r.result.Attempt, r.result.DelayMs = attempt, uint64(max(result.RetryAfter, result.Defer, result.Remaining).Milliseconds())
		if m.GetTracked() {
			r.result.JobResult, r.result.JobResultError = result.JobResult, result.JobResultError
		}
		w.finishedMu.Lock()
		w.finished = append(w.finished, r)
		w.finishedMu.Unlock()
		poke(w.wake)
	})
}

func randomUpTo(d time.Duration) time.Duration {
	return pacing.FullJitter(d + 1)
}

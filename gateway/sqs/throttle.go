package sqs

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/tenancy"
)

// A receive is never rejected for one of the tenant's limits, because Celery workers exit when a poll returns 403.
// It waits for the rate instead. If that does not help, the response is empty, and the call is counted as throttled.

// throttledWaitMin is the minimum time that a throttled receive waits. It keeps a client that uses short polls from spinning.
const throttledWaitMin = time.Second

// beginWait reserves the memory for a waiting call. The returned context ends when the key is revoked or the node stops.
func (c *call) beginWait(ctx context.Context) (context.Context, context.CancelFunc, error) {
	if err := intercept.HoldOf(ctx).Resize(intercept.CallBytes + int(max(c.request.ContentLength, 0))); err != nil {
		return nil, nil, err
	}
	ctx, cancel := c.auth.WhileServed(ctx, c.whenStopping)
	return ctx, cancel, nil
}

// admitReceive admits a receive, waiting for the tenant's rates for as long as the call would wait for messages.
func (c *call) admitReceive(ctx context.Context, name string, req *request) error {
	if err := c.principal.Check(tenancy.ActionQueueReceive, c.namespace, tenancy.OneKey([]byte(name))); err != nil {
		return err
	}
	_, err := c.kv.Meter().Admit(ctx, c.principal, 1, 0)
	throttled, ok := errors.AsType[*tenancy.QuotaError](err)
	if !ok {
		return err
	}
	ctx, cancel, err := c.beginWait(ctx)
	if err != nil {
		return err
	}
	defer cancel()
	q, _ := c.known.get(queueRef{c.principal.Ref(), c.namespace, name}) // reading an unknown queue would itself need admission
	return c.kv.Meter().Readmit(ctx, c.principal, throttled, max(secondsOr(req.WaitTimeSeconds, q.wait), throttledWaitMin))
}

// respondEmpty responds to a receive that was rejected for a limit. It does so at once if the tenant has no memory left for waits.
func (c *call) respondEmpty(ctx context.Context, w http.ResponseWriter) {
	if waiting, cancel, err := c.beginWait(tenancy.NewContext(ctx, c.principal)); err == nil {
		select {
		case <-time.After(throttledWaitMin - time.Since(c.began)):
		case <-waiting.Done():
		}
		cancel()
	}
	answer, _ := c.form.encode(c.action, receiveResult{}, c.id) // an empty result always encodes
	c.form.write(w, http.StatusOK, answer)
}

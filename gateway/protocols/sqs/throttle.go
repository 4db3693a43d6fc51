package sqs

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/internal/pacing"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Polling calls are not rejected when a tenant exceeds its limits, because Celery workers exit if such a call returns 403. The
// polling calls are ReceiveMessage and GetQueueUrl, which some Celery versions call before every receive. Both wait for the rate
// limiter instead. If a call is still not admitted after the wait, it gets a substitute response.
// The metrics and the access log still record such a call as throttled.

// throttledWaitMin is the minimum time that a throttled poll waits. It keeps a client that uses short polls from spinning.
const throttledWaitMin = time.Second

// admitReceive authorizes a receive and admits it under the tenant's rate limits. If the tenant is throttled, it waits for as
// long as the call would have waited for messages.
func (c *call) admitReceive(ctx context.Context, name string, req *request) error {
	if err := c.principal.Check(tenancy.ActionQueueReceive, c.namespace, tenancy.OneKey([]byte(name))); err != nil {
		return err
	}
	q, _ := c.known.get(c.ref(name)) // use only the cache, because reading the queue would itself need admission
	return c.admitWithin(ctx, max(secondsOr(req.WaitTimeSeconds, q.wait), throttledWaitMin))
}

// admitWithin admits the call under the tenant's rate limits. If the tenant is throttled, it waits for at most the given
// duration.
func (c *call) admitWithin(ctx context.Context, wait time.Duration) error {
	_, err := c.exec.Meter().Admit(ctx, c.principal, 1, 0)
	throttled, ok := errors.AsType[*tenancy.QuotaError](err)
	if !ok {
		return err
	}
	return intercept.Block(ctx, c.RequestBytes, func(ctx context.Context) error {
		return c.exec.Meter().Readmit(ctx, c.principal, throttled, wait)
	})
}

// isThrottledPoll reports whether a polling call has exceeded a limit.
func (c *call) isThrottledPoll(err error) bool {
	return refusedFor(err, flotillav1.Reason_REASON_QUOTA_EXCEEDED) &&
		(c.action == receiveAction || c.action == urlAction && c.may(tenancy.ActionQueueReceive, c.params.QueueName))
}

// isMissing reports whether the queue of a throttled GetQueueUrl call is known not to exist. Applications create the queue in that
// case. If in doubt, it returns false, and the client finds out with its next call that is admitted.
func (c *call) isMissing(ctx context.Context, name string) bool {
	if !isQueueName(name) {
		return true
	}
	if _, cached := c.known.get(c.ref(name)); cached || !c.lookups.of(c.principal.Ref()).Allow() {
		return false
	}
	ctx, cancel := context.WithTimeout(meter.Within(ctx), retry.TimeoutDefault)
	defer cancel()
	q, err := c.read(c.unrestricted(ctx), name)
	if err != nil {
		return false
	}
	if q.exists() {
		c.remember(q)
	}
	return !q.exists()
}

// respondThrottled responds to a throttled poll once throttledWaitMin has passed since the call began. It responds
// immediately if the tenant has reached its limit on the memory that waiting calls may hold.
func (c *call) respondThrottled(ctx context.Context) {
	_ = intercept.Block(tenancy.NewContext(ctx, c.principal), c.RequestBytes, func(ctx context.Context) error {
		pacing.Sleep(ctx, throttledWaitMin-time.Since(c.began))
		return nil
	})
	var substitute result = receiveResult{}
	if name := c.params.QueueName; c.action == urlAction {
		if c.isMissing(ctx, name) {
			c.form.writeFault(c, c.faultOf(c.noSuchQueue()), c.ID())
			return
		}
		substitute = urlResult{c.urlOf(name)}
	}
	c.writeSubstitute(substitute)
}

// writeSubstitute sends a successful response in place of an error.
func (c *call) writeSubstitute(substitute result) {
	response, _ := c.form.encode(c.action, substitute, c.ID()) // encoding cannot fail for these results
	c.form.write(c, http.StatusOK, response)
}

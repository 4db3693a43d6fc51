package clients

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/queues"
)

// openQueue sets up a new queue for the Go SDK, for go-redis, or for direct calls of the native API.
func (d *inProcessDriver) openQueue(ctx context.Context, side string) (runner, error) {
	name, l := rand.Text(), d.load
	q := queues.OnFlotilla(d.sdk.Namespace(d.info.Namespace).Queue(name))
	if side == sideBare {
		q = queues.OnBareHTTP(d.info, name)
	}
	if side == sidePeer {
		stream, err := queues.OnRedis(ctx, d.redisClient, name)
		if err != nil {
			return nil, err
		}
		d.afterCase(stream.Close)
		q = stream
	}
	if l.Workload == "wake" {
		return func(ctx context.Context, _ time.Duration) (got outcome, err error) {
			times, err := queues.TimeHandlers(ctx, q, l.Size)
			for _, took := range times {
				got.Operations++
				got.Seconds += took.Seconds()
			}
			return got, err
		}, nil
	}
	return func(ctx context.Context, length time.Duration) (outcome, error) {
		return outcomeOf(queues.PassPairs(ctx, q, l.Callers, length))
	}, queues.Fill(ctx, q, l.Size)
}

// openBatches sets up a new queue for the AWS SDK, for go-redis, or for direct calls of the native API.
func (d *inProcessDriver) openBatches(ctx context.Context, side string) (_ runner, err error) {
	name, l := rand.Text(), d.load
	var through queues.Batcher
	switch side {
	case sideFlotilla:
		through, err = queues.AWSBatcher(ctx, d.info, "http://"+d.sqsAddress, name)
	case sidePeer:
		through, err = queues.RedisBatcher(ctx, d.redisClient, name)
	default:
		through = queues.RPCBatcher(d.info, name)
	}
	return func(ctx context.Context, length time.Duration) (outcome, error) {
		return outcomeOf(queues.PassBatches(ctx, through, l.Callers, l.Size, length))
	}, err
}

func outcomeOf(passed queues.Passed, err error) (outcome, error) {
	return outcome{Operations: passed.Messages, Seconds: passed.During.Seconds()}, err
}

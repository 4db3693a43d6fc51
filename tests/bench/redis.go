package main

import (
	"context"
	"net"
	"os/exec"
	"runtime"
	"sync"

	"github.com/redis/go-redis/v9"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// startRedis starts a Redis server that syncs every write, or returns errNoServer. The caller closes both results.
func (b *bench) startRedis(ctx context.Context, connections int) (*side, *redis.Client, error) {
	path, err := exec.LookPath("redis-server")
	if err != nil {
		return nil, nil, errNoServer
	}
	address, err := freeAddress()
	if err != nil {
		return nil, nil, err
	}
	host, port, _ := net.SplitHostPort(address)
	s, err := b.makeSide("redis", path, func(_ *options, path, dir string) (*side, error) {
		return &side{name: "redis", server: &server{
			name: "redis", dir: dir, path: path,
			args: []string{"--bind", host, "--port", port, "--dir", dir, "--appendonly", "yes", "--appendfsync", "always", "--save", ""},
		}}, nil
	})
	if err != nil {
		return nil, nil, err
	}
	client := redis.NewClient(&redis.Options{Addr: address, PoolSize: connections})
	s.server.probe = func(ctx context.Context) error { return client.Ping(ctx).Err() }
	if _, err := s.server.start(ctx); err != nil {
		_ = client.Close()
		s.discard()
		return nil, nil, err
	}
	return s, client, nil
}

// bucketScript takes a token, given the milliseconds per token and the burst. It returns the fields of a RateLimitResult. The key
// holds the time at which the bucket is full, and expires then.
const bucketScript = `
local every, burst = tonumber(ARGV[1]), tonumber(ARGV[2])
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local reset = math.max((tonumber(redis.call('GET', KEYS[1])) or now) - now, 0)
local spare = (burst - 1) * every - reset
if spare < 0 then
  return {0, 0, -spare, reset}
end
reset = reset + every
redis.call('SET', KEYS[1], now + reset, 'PX', reset)
return {1, math.floor(spare / every), 0, reset}`

const (
	// redisPipelines is the number of pipelines in flight, so that the client prepares one while Redis syncs another.
	redisPipelines = 2
	redisBatchMax  = 1000
)

// redisLimiter is a token bucket in Redis. Like the Go SDK, it batches concurrent calls without waiting for more.
type redisLimiter struct {
	side    *side
	client  *redis.Client
	script  string // its hash
	calls   chan redisCall
	senders sync.WaitGroup
}

type redisCall struct {
	command *redis.IntSliceCmd
	done    chan struct{}
}

func newRedisLimiter(ctx context.Context, b *bench) (_ *redisLimiter, err error) {
	l := &redisLimiter{calls: make(chan redisCall, redisBatchMax)}
	if l.side, l.client, err = b.startRedis(ctx, redisPipelines); err != nil {
		return nil, err
	}
	if l.script, err = l.client.ScriptLoad(ctx, bucketScript).Result(); err != nil {
		l.close()
		return nil, err
	}
	for range redisPipelines {
		l.senders.Go(func() { l.send(ctx) })
	}
	return l, nil
}

func (l *redisLimiter) check(ctx context.Context, name string, limit flotilla.RateLimit) (bool, error) {
	call := redisCall{redis.NewIntSliceCmd(ctx, "evalsha", l.script, 1, name, limit.Period.Milliseconds()/int64(limit.Rate), limit.Burst), make(chan struct{})}
	l.calls <- call
	<-call.done
	result, err := call.command.Result()
	return len(result) > 0 && result[0] == 1, err
}

func (l *redisLimiter) close() {
	close(l.calls)
	l.senders.Wait()
	_ = l.client.Close()
	l.side.discard()
}

func (l *redisLimiter) send(ctx context.Context) {
	for first := range l.calls {
		runtime.Gosched() // lets the callers that have just received a response join the batch
		batch, pipeline := l.appendWaiting([]redisCall{first}), l.client.Pipeline()
		for _, call := range batch {
			_ = pipeline.Process(ctx, call.command) // it only queues the command
		}
		_, _ = pipeline.Exec(ctx) // each command has its own error
		for _, call := range batch {
			close(call.done)
		}
	}
}

func (l *redisLimiter) appendWaiting(batch []redisCall) []redisCall {
	for len(batch) < redisBatchMax {
		select {
		case call := <-l.calls: // the channel is not closed while a caller waits
			batch = append(batch, call)
		default:
			return batch
		}
	}
	return batch
}

package main

import (
	"cmp"
	"context"
	"net"
	"os/exec"
	"slices"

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

// redisLimiter is a token bucket in Redis.
type redisLimiter struct {
	side    *side
	client  *redis.Client
	script  string // its hash
	batcher *redisBatcher
}

func newRedisLimiter(ctx context.Context, b *bench) (_ *redisLimiter, err error) {
	l := &redisLimiter{}
	if l.side, l.client, err = b.startRedis(ctx, batchesInFlight); err != nil {
		return nil, err
	}
	if l.script, err = l.client.ScriptLoad(ctx, bucketScript).Result(); err != nil {
		l.close()
		return nil, err
	}
	l.batcher = newRedisBatcher(ctx, l.client)
	return l, nil
}

func (l *redisLimiter) check(ctx context.Context, name string, limit flotilla.RateLimit) (bool, error) {
	command := redis.NewIntSliceCmd(ctx, "evalsha", l.script, 1, name, limit.Period.Milliseconds()/int64(limit.Rate), limit.Burst)
	err := l.batcher.do(command)
	return len(command.Val()) > 0 && command.Val()[0] == 1, err
}

func (l *redisLimiter) close() {
	if l.batcher != nil {
		l.batcher.close()
	}
	_ = l.client.Close()
	l.side.discard()
}

// redisBatcher sends concurrent calls in one pipeline, which Redis syncs together.
type redisBatcher struct{ *callBatcher[[]redis.Cmder] }

func newRedisBatcher(ctx context.Context, client *redis.Client) *redisBatcher {
	return &redisBatcher{newCallBatcher(func(calls [][]redis.Cmder) error {
		pipeline := client.Pipeline()
		for _, command := range slices.Concat(calls...) {
			_ = pipeline.Process(ctx, command) // it only queues the command
		}
		_, _ = pipeline.Exec(ctx) // each command has its own error
		return nil
	})}
}

// do runs commands, and returns their first error.
func (r *redisBatcher) do(commands ...redis.Cmder) error {
	err := r.call(commands)
	for _, command := range commands {
		err = cmp.Or(err, command.Err())
	}
	return err
}

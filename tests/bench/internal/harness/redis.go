package harness

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os/exec"
	"slices"

	"github.com/redis/go-redis/v9"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// StartRedis starts a Redis server that syncs every write, or returns ErrNoServer. The caller closes both results.
func (b *Bench) StartRedis(ctx context.Context, connections int) (*Side, *redis.Client, error) {
	path, err := exec.LookPath("redis-server")
	if err != nil {
		return nil, nil, ErrNoServer
	}
	address, err := FreeAddress()
	if err != nil {
		return nil, nil, err
	}
	host, port, _ := net.SplitHostPort(address)
	s, err := b.MakeSide("redis", path, func(_ *Options, path, dir string) (*Side, error) {
		return &Side{Name: "redis", Server: &Server{
			Name: "redis", Dir: dir, Path: path,
			Args: []string{"--bind", host, "--port", port, "--dir", dir, "--appendonly", "yes", "--appendfsync", "always", "--save", ""},
		}}, nil
	})
	if err != nil {
		return nil, nil, err
	}
	client := redis.NewClient(&redis.Options{Addr: address, PoolSize: connections})
	s.Server.Probe = func(ctx context.Context) error { return client.Ping(ctx).Err() }
	if _, err := s.Server.Start(ctx); err != nil {
		_ = client.Close()
		s.Discard()
		return nil, nil, err
	}
	return s, client, nil
}

// BucketLua takes a token from a token bucket. Its arguments are the milliseconds per token and the burst size. It returns the
// fields of a RateLimitResult. The key holds the time at which the bucket is full, and expires then.
const BucketLua = `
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

// RedisLimiter is a token bucket in Redis.
type RedisLimiter struct {
	script  string // the script's hash
	batcher *RedisBatcher
}

// NewRedisLimiter checks rate limits on a client's server.
func NewRedisLimiter(ctx context.Context, client *redis.Client) (*RedisLimiter, error) {
	script, err := client.ScriptLoad(ctx, BucketLua).Result()
	if err != nil {
		return nil, err
	}
	return &RedisLimiter{script, NewRedisBatcher(ctx, client)}, nil
}

// Check reports whether the rate limit allows a call.
func (l *RedisLimiter) Check(ctx context.Context, name string, limit flotilla.RateLimit) (bool, error) {
	command := redis.NewIntSliceCmd(ctx, "evalsha", l.script, 1, name, limit.Period.Milliseconds()/int64(limit.Rate), limit.Burst)
	err := l.batcher.Do(command)
	return len(command.Val()) > 0 && command.Val()[0] == 1, err
}

// Close stops the limiter, but leaves its client open.
func (l *RedisLimiter) Close() { l.batcher.Close() }

// RedisBatcher sends concurrent calls in one pipeline, which Redis syncs together.
type RedisBatcher struct{ *CallBatcher[[]redis.Cmder] }

// NewRedisBatcher combines a client's concurrent commands into pipelines.
func NewRedisBatcher(ctx context.Context, client *redis.Client) *RedisBatcher {
	return &RedisBatcher{NewCallBatcher(func(calls [][]redis.Cmder) error {
		pipeline := client.Pipeline()
		for _, command := range slices.Concat(calls...) {
			_ = pipeline.Process(ctx, command) // it only queues the command
		}
		_, _ = pipeline.Exec(ctx) // each command has its own error
		return nil
	})}
}

// Do runs commands, and returns their first error.
func (r *RedisBatcher) Do(commands ...redis.Cmder) error {
	err := r.Call(commands)
	for _, command := range commands {
		err = cmp.Or(err, command.Err())
	}
	return err
}

// ErrNoServer says that a server is not installed.
var ErrNoServer = errors.New("there is no such server on this machine")

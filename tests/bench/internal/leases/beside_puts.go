package leases

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// besidePutsResult is the speed of one kind of write, compared with plain puts in the same run.
type besidePutsResult struct {
	Name    string  `json:"name"`
	Callers int     `json:"callers"`
	OfPuts  float64 `json:"of_puts"`
	harness.Result
}

// A contender is a workload with the server that it runs on.
type contender struct {
	harness.Workload
	side *harness.Side
}

var errDenied = errors.New("the rate limit denied a check, although its burst is larger than any run")

// MeasureBesidePuts measures puts with a TTL and rate limit checks, and compares both with plain puts. The workloads run in
// alternating intervals.
func (b *Scenario) MeasureBesidePuts(ctx context.Context) error {
	s, client, info, err := b.RunFlotilla(ctx, "beside-puts")
	if err != nil {
		return err
	}
	defer s.Discard()
	ours := harness.NewFlotillaTarget(client, info.Namespace)
	s.Clients = []harness.Target{ours}
	put := func(name string, opts *flotilla.PutOptions) contender {
		return contender{side: s, Name: name, Op: func(ctx context.Context, c *harness.Caller) error {
			_, err := ours.KV.Put(ctx, name+"/"+c.AnyKey(), c.Value(), opts)
			return err
		}}
	}
	contenders := []contender{put("put", nil), put("put-ttl", &flotilla.PutOptions{TTL: time.Hour})}
	contenders = append(contenders, checkContenders("check", s, func(ctx context.Context, name string, limit flotilla.RateLimit) (bool, error) {
		result, err := ours.Ns.RateLimiter(limit, nil).Check(ctx, name, nil)
		return err == nil && result.Allowed, err
	})...)

	switch redis, redisClient, err := b.StartRedis(ctx, harness.BatchesInFlight); {
	case errors.Is(err, harness.ErrNoServer):
		b.Progress.Say("redis is left out: %v", err)
	case err != nil:
		return err
	default:
		defer redis.Discard()
		defer func() { _ = redisClient.Close() }()
		theirs, err := harness.NewRedisLimiter(ctx, redisClient)
		if err != nil {
			return err
		}
		defer theirs.Close()
		contenders = append(contenders, checkContenders("redis", redis, theirs.Check)...)
	}

	fmt.Fprintf(b.Out, "\n%-12s %8s %12s %8s %10s %10s\n", "workload", "callers", "per second", "of puts", "p50 ms", "p99 ms")
	for _, n := range b.Opts.Callers {
		if err := b.alternate(ctx, contenders, harness.NewCallers(s, harness.NewData(b.Opts.Keys, b.Opts.ValueBytes), n)); err != nil {
			return err
		}
	}
	return nil
}

// checkContenders returns three rate limiter workloads: many token buckets, one shared bucket, and buckets that refill almost
// immediately. The burst is so large that every check is allowed, so each check is a durable write.
func checkContenders(name string, s *harness.Side, check func(context.Context, string, flotilla.RateLimit) (allowed bool, err error)) []contender {
	of := func(name string, period time.Duration, bucket func(*harness.Caller) string) contender {
		return contender{side: s, Name: name, Op: func(ctx context.Context, c *harness.Caller) error {
			allowed, err := check(ctx, name+"/"+bucket(c), flotilla.RateLimit{Rate: 1, Period: period, Burst: math.MaxUint32})
			if err == nil && !allowed {
				return errDenied
			}
			return err
		}}
	}
	return []contender{
		of(name, time.Hour, (*harness.Caller).AnyKey),
		of(name+"-one", time.Second, func(*harness.Caller) string { return "" }),
		of(name+"-brief", time.Millisecond, (*harness.Caller).AnyKey),
	}
}

// alternate measures the contenders alternately, and reports each relative to the first.
func (b *Scenario) alternate(ctx context.Context, contenders []contender, callers []*harness.Caller) error {
	measured := make([][]harness.SliceResult, len(contenders))
	for round := range 1 + b.Opts.Rounds {
		length := b.Opts.Slice
		if round == 0 {
			length = b.Opts.WarmUp
		}
		for i, c := range contenders {
			r, err := harness.RunSlice(ctx, c.side, c.Workload, callers, length)
			if err != nil {
				return err
			}
			// The server deletes refilled token buckets up to a second later. Wait for that work, so that it does not affect the next
			// measurement.
			putOff, err := harness.Settle(ctx, c.side.Server, time.Second+b.Opts.Pause)
			if err != nil {
				return err
			}
			if r.ServerCPU += putOff; round > 0 {
				measured[i] = append(measured[i], r)
			}
		}
	}
	puts := harness.Summarize(measured[0]).OpsPerSecond
	for i, c := range contenders {
		r := besidePutsResult{Name: c.Name, Callers: len(callers), Result: harness.Summarize(measured[i])}
		r.OfPuts = r.OpsPerSecond / puts
		b.report.BesidePuts = append(b.report.BesidePuts, r)
		fmt.Fprintf(b.Out, "%-12s %8d %12s %7.2fx %10.2f %10.2f\n", r.Name, r.Callers, harness.Thousands(r.OpsPerSecond), r.OfPuts, 1000*r.P50.Seconds(), 1000*r.P99.Seconds())
		if b.Opts.ProfileDir != "" && c.side.ProfileURL != nil {
			if err := b.Profile(ctx, c.side, c.Workload, callers); err != nil {
				return err
			}
		}
	}
	return nil
}

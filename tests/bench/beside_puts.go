package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// besidePutsResult is the speed of one kind of write, compared with plain puts in the same run.
type besidePutsResult struct {
	Name    string  `json:"name"`
	Callers int     `json:"callers"`
	OfPuts  float64 `json:"of_puts"`
	result
}

// A contender is a workload with the server that it runs on.
type contender struct {
	workload
	side *side
}

var errDenied = errors.New("the rate limit denied a check, although its burst is larger than any run")

// measureBesidePuts compares puts with a TTL and rate limit checks with plain puts, in alternating slices.
func (b *bench) measureBesidePuts(ctx context.Context) error {
	s, client, info, err := b.runFlotilla(ctx, "beside-puts")
	if err != nil {
		return err
	}
	defer s.discard()
	ours := newFlotillaTarget(client, info.Namespace)
	s.clients = []target{ours}
	put := func(name string, opts *flotilla.PutOptions) contender {
		return contender{side: s, workload: workload{name: name, op: func(ctx context.Context, c *caller) error {
			_, err := ours.kv.Put(ctx, name+"/"+c.anyKey(), c.value(), opts)
			return err
		}}}
	}
	contenders := []contender{put("put", nil), put("put-ttl", &flotilla.PutOptions{TTL: time.Hour})}
	contenders = append(contenders, checkContenders("check", s, func(ctx context.Context, name string, limit flotilla.RateLimit) (bool, error) {
		result, err := ours.ns.RateLimiter(limit, nil).Check(ctx, name, nil)
		return err == nil && result.Allowed, err
	})...)

	switch theirs, err := newRedisLimiter(ctx, b); {
	case errors.Is(err, errNoServer):
		b.progress.say("redis is left out: %v", err)
	case err != nil:
		return err
	default:
		defer theirs.close()
		contenders = append(contenders, checkContenders("redis", theirs.side, theirs.check)...)
	}

	fmt.Fprintf(b.out, "\n%-12s %8s %12s %8s %10s %10s\n", "workload", "callers", "per second", "of puts", "p50 ms", "p99 ms")
	for _, n := range b.opts.callers {
		if err := b.alternate(ctx, contenders, newCallers(s, newData(b.opts.keys, b.opts.valueBytes), n)); err != nil {
			return err
		}
	}
	return nil
}

// checkContenders returns the workloads of a rate limiter. No check is denied, so each is a durable write.
func checkContenders(name string, s *side, check func(context.Context, string, flotilla.RateLimit) (allowed bool, err error)) []contender {
	of := func(name string, period time.Duration, bucket func(*caller) string) contender {
		return contender{side: s, workload: workload{name: name, op: func(ctx context.Context, c *caller) error {
			allowed, err := check(ctx, name+"/"+bucket(c), flotilla.RateLimit{Rate: 1, Period: period, Burst: math.MaxUint32})
			if err == nil && !allowed {
				return errDenied
			}
			return err
		}}}
	}
	return []contender{
		of(name, time.Hour, (*caller).anyKey),
		of(name+"-one", time.Second, func(*caller) string { return "" }),
		of(name+"-brief", time.Millisecond, (*caller).anyKey),
	}
}

// alternate measures the contenders in turns, and reports each relative to the first.
func (b *bench) alternate(ctx context.Context, contenders []contender, callers []*caller) error {
	measured := make([][]sliceResult, len(contenders))
	for round := range 1 + b.opts.rounds {
		length := b.opts.slice
		if round == 0 {
			length = b.opts.warmUp
		}
		for i, c := range contenders {
			r, err := runSlice(ctx, c.side, c.workload, callers, length)
			if err != nil {
				return err
			}
			// Full buckets are deleted up to a second later, which must not fall into the next slice.
			putOff, err := settle(ctx, c.side.server, time.Second+b.opts.pause)
			if err != nil {
				return err
			}
			if r.serverCPU += putOff; round > 0 {
				measured[i] = append(measured[i], r)
			}
		}
	}
	puts := summarize(measured[0]).OpsPerSecond
	for i, c := range contenders {
		r := besidePutsResult{Name: c.name, Callers: len(callers), result: summarize(measured[i])}
		r.OfPuts = r.OpsPerSecond / puts
		b.report.BesidePuts = append(b.report.BesidePuts, r)
		fmt.Fprintf(b.out, "%-12s %8d %12s %7.2fx %10.2f %10.2f\n", r.Name, r.Callers, thousands(r.OpsPerSecond), r.OfPuts, 1000*r.P50.Seconds(), 1000*r.P99.Seconds())
		if b.opts.profileDir != "" && c.side.profileURL != nil {
			if err := b.profile(ctx, c.side, c.workload, callers); err != nil {
				return err
			}
		}
	}
	return nil
}

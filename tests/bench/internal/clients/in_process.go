package clients

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// preloadKeys is the number of keys that the calls are spread over, unless the values are large.
	preloadKeys  = 10_000
	preloadLarge = 8
)

// An inProcessDriver generates the load of the clients that are written in Go, with the workloads of the other scenarios.
type inProcessDriver struct {
	*servers
	bench  *harness.Bench
	client string
	// loaded has the size of the preloaded values, by side.
	loaded map[string]int

	// The remaining fields belong to the case that is running.
	load     load
	runners  map[string]runner
	cleanups []func()
}

// A runner runs one slice of a case on one side.
type runner func(ctx context.Context, length time.Duration) (outcome, error)

func (d *inProcessDriver) run(ctx context.Context, s slice) (got outcome, err error) {
	if s.load != d.load {
		d.close()
		d.load, d.runners = s.load, make(map[string]runner)
	}
	if d.runners[s.Side] == nil {
		if d.runners[s.Side], err = d.open(ctx, s.Side); err != nil {
			return got, err
		}
	}
	return d.runners[s.Side](ctx, time.Duration(s.Millis)*time.Millisecond)
}

// close ends the current case.
func (d *inProcessDriver) close() {
	for _, cleanup := range slices.Backward(d.cleanups) {
		cleanup()
	}
	d.cleanups = nil
}

func (d *inProcessDriver) afterCase(cleanup func()) { d.cleanups = append(d.cleanups, cleanup) }

// open sets up one side of the current case.
func (d *inProcessDriver) open(ctx context.Context, side string) (runner, error) {
	switch d.load.Workload {
	case "pairs", "wake":
		return d.openQueue(ctx, side)
	case "batches":
		return d.openBatches(ctx, side)
	}
	s := &harness.Side{Name: side, Server: d.flotilla.Server}
	if side == sidePeer {
		s.Server = d.etcd.Server
	}
	for range max(d.load.Clients, 1) {
		target, err := d.connect(side)
		if err != nil {
			return nil, err
		}
		d.afterCase(func() { _ = target.Close() }) // the case has succeeded or failed already
		s.Clients = append(s.Clients, target)
	}
	data, err := d.preload(ctx, s)
	if err != nil {
		return nil, err
	}
	w, err := d.workload(ctx, s)
	if err != nil {
		return nil, err
	}
	callers := harness.NewCallers(s, data, d.load.Callers)
	if err := harness.PrepareCallers(ctx, w, callers); err != nil {
		return nil, err
	}
	d.afterCase(func() { _ = harness.FinishCallers(ctx, w, callers) }) // a lease that remains has no lock
	return func(ctx context.Context, length time.Duration) (outcome, error) {
		r, err := harness.RunSlice(ctx, s, w, callers, length)
		return outcome{Operations: len(r.Latencies), Seconds: r.Elapsed.Seconds()}, err
	}, nil
}

// connect creates a client with its own connections.
func (d *inProcessDriver) connect(side string) (harness.Target, error) {
	switch {
	case side == sidePeer:
		target, err := harness.ConnectEtcd(d.etcd.EtcdAddress)
		if err == nil && d.client == plainHTTP {
			return newGatewayTarget(target, d.etcdURL()), nil
		}
		return target, err
	case d.client == etcdPort:
		return harness.ConnectEtcd(d.flotilla.EtcdAddress)
	}
	client, err := flotilla.New(flotilla.Config{URL: d.info.APIURL, APIKey: d.info.APIKey})
	if err != nil {
		return nil, err
	}
	target := harness.NewFlotillaTarget(client, d.info.Namespace)
	if d.client == plainHTTP || side == sideBare {
		return newRESTTarget(target, d.info), nil
	}
	return target, nil
}

// preload writes the keys of the current case, unless the previous case had the same.
func (d *inProcessDriver) preload(ctx context.Context, s *harness.Side) (harness.Data, error) {
	data := harness.NewData(preloadKeys, d.load.Bytes)
	data.RangeKeys = d.load.Size
	if d.load.Bytes == large {
		data.Keys = preloadLarge
	}
	if d.loaded[s.Name] == d.load.Bytes {
		return data, nil
	}
	d.loaded[s.Name] = d.load.Bytes
	return data, harness.Preload(ctx, s, data, d.bench.Progress)
}

func (d *inProcessDriver) workload(ctx context.Context, s *harness.Side) (harness.Workload, error) {
	switch d.load.Workload {
	case "watch":
		return d.watchWorkload(ctx, s.Client(0))
	case "ratelimit":
		return d.rateLimitWorkload(ctx, s.Name)
	}
	named, err := harness.ParseWorkloads(d.load.Workload)
	if err != nil {
		return harness.Workload{}, err
	}
	return named[0], nil
}

// rateLimitWorkload takes tokens from buckets that never run out, so that each check is a durable write.
func (d *inProcessDriver) rateLimitWorkload(ctx context.Context, side string) (harness.Workload, error) {
	limit := flotilla.RateLimit{Rate: 1, Period: time.Hour, Burst: math.MaxUint32}
	limiter := d.sdk.Namespace(d.info.Namespace).RateLimiter(limit, nil)
	check := func(ctx context.Context, name string) (bool, error) {
		result, err := limiter.Check(ctx, name, nil)
		return err == nil && result.Allowed, err
	}
	if side == sideBare {
		bare := newHTTPCaller(d.info.APIURL, d.info.APIKey)
		d.afterCase(bare.client.CloseIdleConnections)
		query := fmt.Sprintf("?rate=%d&period=%v&burst=%d", limit.Rate, limit.Period, limit.Burst)
		check = func(ctx context.Context, name string) (bool, error) {
			_, result, err := bare.call(ctx, http.MethodPost, "/v1/ratelimits/"+url.PathEscape(name)+query, "", nil)
			return bytes.Contains(result, []byte(`"allowed":true`)), err
		}
	}
	if side == sidePeer {
		theirs, err := harness.NewRedisLimiter(ctx, d.redisClient)
		if err != nil {
			return harness.Workload{}, err
		}
		d.afterCase(theirs.Close)
		check = func(ctx context.Context, name string) (bool, error) { return theirs.Check(ctx, name, limit) }
	}
	return harness.Workload{Name: "ratelimit", Op: func(ctx context.Context, c *harness.Caller) error {
		allowed, err := check(ctx, c.AnyKey())
		if err == nil && !allowed {
			return errors.New("the check was denied")
		}
		return err
	}}, nil
}

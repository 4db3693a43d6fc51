package leases

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// ttlKeysResult compares a node whose keys have a TTL with a node that has the same keys without one.
type ttlKeysResult struct {
	Keys    int        `json:"keys"`
	Plain   filledNode `json:"plain"`
	WithTTL filledNode `json:"with_ttl"`
}

// filledNode holds a preloaded node's heap sizes and restart times. The heap before the restart includes the row caches.
type filledNode struct {
	Heap          int64 `json:"heap_bytes"`
	RestartedHeap int64 `json:"restarted_heap_bytes"`
	// CrashSeconds is the startup time after kill -9, which includes replaying the log. RestartSeconds is the startup time after a
	// graceful stop.
	CrashSeconds   float64 `json:"crash_seconds"`
	RestartSeconds float64 `json:"restart_seconds"`
}

// MeasureTTLKeys compares a node's heap size and restart time when its keys have a TTL and when they do not (-ttl-keys).
func (b *Scenario) MeasureTTLKeys(ctx context.Context) (err error) {
	r := &ttlKeysResult{Keys: b.Opts.TTLKeys}
	if r.Plain, err = b.measureFilled(ctx, "plain-keys", 0); err != nil {
		return err
	}
	if r.WithTTL, err = b.measureFilled(ctx, "ttl-keys", 24*time.Hour); err != nil {
		return err
	}
	b.report.TTLKeys = r
	fmt.Fprintf(b.Out, "\n%s keys on the standard plan; a lock works beside them\n%-30s %10s %10s %10s\n", harness.Thousands(float64(r.Keys)), "", "plain", "with a TTL", "added")
	row := func(name string, plain, withTTL float64) {
		fmt.Fprintf(b.Out, "%-30s %10.2f %10.2f %+10.2f\n", name, plain, withTTL, withTTL-plain)
	}
	row("live heap with caches, MB", float64(r.Plain.Heap)/1e6, float64(r.WithTTL.Heap)/1e6)
	row("live heap after a restart, MB", float64(r.Plain.RestartedHeap)/1e6, float64(r.WithTTL.RestartedHeap)/1e6)
	row("startup after kill -9, s", r.Plain.CrashSeconds, r.WithTTL.CrashSeconds)
	row("startup after a stop, s", r.Plain.RestartSeconds, r.WithTTL.RestartSeconds)
	return nil
}

func (b *Scenario) measureFilled(ctx context.Context, name string, ttl time.Duration) (r filledNode, err error) {
	n, err := b.startStandardNode(ctx, name)
	if err != nil {
		return r, err
	}
	defer n.Discard()
	if err := b.fillWithTTL(ctx, n, b.Opts.TTLKeys, func() time.Duration { return ttl }); err != nil {
		return r, err
	}
	lock, err := n.ns.Locks.TryAcquire(ctx, harness.OneLock, nil)
	if err == nil {
		err = lock.Release(ctx)
	}
	if err != nil {
		return r, fmt.Errorf("use a lock beside %s: %w", name, err)
	}
	if _, err := harness.Settle(ctx, n.Server, b.Opts.Pause); err != nil {
		return r, err
	}
	if r.Heap, err = harness.LiveHeap(ctx, n.info.OpsURL); err != nil {
		return r, err
	}
	crash, err := n.Server.Restart(ctx)
	if err != nil {
		return r, err
	}
	n.Server.Stop()
	restart, err := n.Server.Start(ctx)
	if err != nil {
		return r, err
	}
	r.CrashSeconds, r.RestartSeconds = crash.Seconds(), restart.Seconds()
	r.RestartedHeap, err = harness.LiveHeap(ctx, n.info.OpsURL)
	return r, err
}

// standardNode is a node with a tenant that has the standard plan's quotas. The tenant's rate limits are raised, to shorten the
// preparation.
type standardNode struct {
	*harness.Side
	info harness.DevInfo // with the tenant's API key
	ns   *flotilla.Namespace
}

func (b *Scenario) startStandardNode(ctx context.Context, name string) (_ *standardNode, err error) {
	s, dev, info, err := b.RunFlotilla(ctx, name)
	if err != nil {
		return nil, err
	}
	defer func() {
		if _ = dev.Close(); err != nil {
			s.Discard()
		}
	}()
	operator, err := harness.NewOperator(info, filepath.Join(s.Server.Dir, "data"))
	if err != nil {
		return nil, err
	}
	keys, err := harness.CreateTenants(ctx, operator, &adminv1.NewTenant{Name: "sessions", Plan: "standard", Limits: &flotillav1.Limits{
		RequestsPerSecond: 1e6, RequestsBurst: 1e6, BytesPerSecond: 1e9, BytesBurst: 1e9,
	}})
	if err != nil {
		return nil, err
	}
	info.APIKey = keys[0]
	tenantInfo := func() (harness.DevInfo, error) { return info, nil }
	client, _, err := harness.ConnectFlotilla(tenantInfo)
	if err != nil {
		return nil, err
	}
	s.Clients = []harness.Target{harness.NewFlotillaTarget(client, info.Namespace)}
	// A restart is complete only once the shard with the tenant's keys serves reads.
	s.Server.Probe = func(ctx context.Context) error { return harness.ProbeFlotilla(ctx, tenantInfo) }
	return &standardNode{Side: s, info: info, ns: client.Namespace(info.Namespace)}, nil
}

// fillWithTTL preloads keys. It calls ttl for each transaction.
func (b *Scenario) fillWithTTL(ctx context.Context, n *standardNode, keys int, ttl func() time.Duration) error {
	filler := &harness.Side{Name: filepath.Base(n.Dir), Clients: []harness.Target{&harness.FlotillaTarget{KV: n.ns.KV, FillTTL: ttl}}}
	return harness.Preload(ctx, filler, harness.NewData(keys, b.Opts.ValueBytes), b.Progress)
}

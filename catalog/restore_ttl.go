package catalog

import (
	"context"
	"errors"
	"math"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// This file has the catalog's part of rewinding keys with a TTL. shards/machine/key_lease_rewind.go lists the steps.

// pausedKeyLeasesMax limits the leases of keys with a TTL that are compared again while callers wait for the swap.
const pausedKeyLeasesMax = 100_000

func (c *restoreCatalog) supportsKeyLeases(ctx context.Context) (bool, error) {
	err := c.RequireLevel(ctx, machine.LevelKeyLeases)
	if errors.As(err, new(*shards.LevelError)) {
		return false, nil
	}
	return err == nil, err
}

// expiriesOf returns the deadlines that keys with a TTL had at a revision, by key.
func (c *restoreCatalog) expiriesOf(ctx context.Context, at Route, revision uint64, kvs []*flotillav1.KeyValue) (map[string]*internalv1.KeyExpiry, error) {
	req, expiries := &internalv1.ExportNamespace{Issued: true, ExpiryRevision: revision}, make(map[string]*internalv1.KeyExpiry)
	for _, kv := range kvs {
		if kv.GetLease() != 0 {
			req.ExpiryKeys = append(req.ExpiryKeys, kv.GetKey())
		}
	}
	if len(req.GetExpiryKeys()) == 0 {
		return expiries, nil
	}
	if ok, err := c.supportsKeyLeases(ctx); !ok {
		return expiries, err
	}
	found, err := c.client.Export(ctx, at, req)
	for _, e := range found.GetExpiries() {
		expiries[string(e.GetKey())] = e
	}
	return expiries, err
}

// keyLeaseCounters returns a namespace's TTL clock and its number of key leases, by asking for the page after the last.
func (c *restoreCatalog) keyLeaseCounters(ctx context.Context, at Route) (*internalv1.ExportNamespaceResponse, error) {
	return c.client.Export(ctx, at, &internalv1.ExportNamespace{Issued: true, KeyLeases: true, From: []byte{math.MaxUint8}, Epoch: at.Epoch})
}

// comparesKeyLeases reports whether a run of reconcile includes the leases of keys with a TTL.
func (c *restoreCatalog) comparesKeyLeases(ctx context.Context, rewound, live Route, paused bool) (bool, error) {
	if ok, err := c.supportsKeyLeases(ctx); !ok || !paused {
		return ok, err
	}
	for _, at := range []Route{rewound, live} {
		if counters, err := c.keyLeaseCounters(ctx, at); err != nil || counters.GetKeyLeases() > pausedKeyLeasesMax {
			return false, err
		}
	}
	return true, nil
}

// presentTTLClock returns the value that a backup's TTL clock has reached by now, or 0 below its feature level. That is normally
// the live namespace's clock. The backup may come from another namespace, so its age on the wall clock is the upper limit.
func (c *restoreCatalog) presentTTLClock(ctx context.Context, live Route, backup *internalv1.BackupState) (uint64, error) {
	if ok, err := c.supportsKeyLeases(ctx); !ok {
		return 0, err
	}
	counters, err := c.keyLeaseCounters(ctx, live)
	if err != nil {
		return 0, err
	}
	then := backup.GetState().GetMove().GetClockMs() + backup.GetState().GetKeyLeases().GetClockAheadMs()
	byWallClock := then + max(c.nowMS(), backup.GetTimeMs()) - backup.GetTimeMs()
	if counters.GetTtlClockMs() < then {
		return byWallClock, nil
	}
	return min(counters.GetTtlClockMs(), byWallClock), nil
}

// advanceTTLClock sets a rewound copy's TTL clock. With expire, it also deletes the keys that are due at that time.
func (c *restoreCatalog) advanceTTLClock(ctx context.Context, at Route, clockMS uint64, expire bool) error {
	keepAlive := c.keepRestore(at)
	for more := clockMS != 0; more; {
		step, err := c.client.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECONCILE, TtlClockMs: clockMS, ExpireKeys: expire})
		if err == nil {
			err = keepAlive(ctx)
		}
		if err != nil {
			return err
		}
		more = step.GetMore()
	}
	return nil
}

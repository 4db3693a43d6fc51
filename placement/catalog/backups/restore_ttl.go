package backups

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// This file has the catalog's part of rewinding keys with a TTL. shards/machine/key_lease_rewind.go lists the steps.

const (
	// pausedKeyLeasesMax limits the leases of keys with a TTL that are compared again while callers wait for the swap.
	pausedKeyLeasesMax = 100_000
	// catchUpTime is the approximate time limit of catchUpTTLs.
	catchUpTime = 2 * time.Second
	// afterIssuedRows is a position after all issued rows.
	afterIssuedRows = math.MaxUint8
)

// errRewindUnfinished asks the caller to repeat its call. Older clients do that for a limited time because of "occupied".
var errRewindUnfinished = &refusal.Error{
	Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
	Message: "the rewound copy is still being compared with the namespace", Advice: "nothing was changed, repeat the call to continue",
	Metadata: refusal.Metadata{"occupied": "it is being rewound", "unfinished": "true"},
}

// expiriesOf returns the deadlines that keys with a TTL had at a revision, by key.
func (c *Restorer) expiriesOf(ctx context.Context, at namespaces.Route, revision uint64, kvs []*flotillav1.KeyValue) (map[string]*internalv1.KeyExpiry, error) {
	req, expiries := &internalv1.ExportNamespace{Issued: true, ExpiryRevision: revision}, make(map[string]*internalv1.KeyExpiry)
	for _, kv := range kvs {
		if kv.GetLease() != 0 {
			req.ExpiryKeys = append(req.ExpiryKeys, kv.GetKey())
		}
	}
	if len(req.GetExpiryKeys()) == 0 {
		return expiries, nil
	}
	found, err := c.client.Export(ctx, at, req)
	for _, e := range found.GetExpiries() {
		expiries[string(e.GetKey())] = e
	}
	return expiries, err
}

// keyLeaseCounters returns a namespace's TTL clock and its number of key leases, by asking for the page after the last.
func (c *Restorer) keyLeaseCounters(ctx context.Context, at namespaces.Route) (*internalv1.ExportNamespaceResponse, error) {
	return c.client.Export(ctx, at, &internalv1.ExportNamespace{Issued: true, KeyLeases: true, From: []byte{afterIssuedRows}, Epoch: at.Epoch})
}

// reconcilePaused is the run of reconcile during which callers wait.
func (c *Restorer) reconcilePaused(ctx context.Context, rewound, live namespaces.Route, compared *comparedUpTo) error {
	keyLeases := true
	for _, at := range []namespaces.Route{rewound, live} {
		counters, err := c.keyLeaseCounters(ctx, at)
		if err != nil {
			return err
		}
		if keyLeases = counters.GetKeyLeases() <= pausedKeyLeasesMax; !keyLeases {
			break
		}
	}
	_, err := c.reconcile(ctx, rewound, live, comparison{keyLeases: keyLeases})
	if err == nil {
		err = c.keepHoldersPaused(ctx, rewound, live, compared)
	}
	return err
}

// presentTTLClock returns the value that a backup's TTL clock has reached by now. That is normally
// the live namespace's clock. The backup may come from another namespace, so its age on the wall clock is the upper limit.
func (c *Restorer) presentTTLClock(ctx context.Context, live namespaces.Route, backup *internalv1.BackupState) (uint64, error) {
	counters, err := c.keyLeaseCounters(ctx, live)
	if err != nil {
		return 0, err
	}
	then := machine.TTLClock(backup.GetState().GetKeyLeases(), backup.GetState().GetMove().GetClockMs())
	byWallClock := then + max(c.clock.NowMS(), backup.GetTimeMs()) - backup.GetTimeMs()
	if counters.GetTtlClockMs() < then {
		return byWallClock, nil
	}
	return min(counters.GetTtlClockMs(), byWallClock), nil
}

// catchUp brings a rewound copy up to date with the live namespace, while that is still served. It returns the position from which
// the namespace's changes must be compared again, or nil below machine.LevelHolders.
func (c *Restorer) catchUp(ctx context.Context, at, live namespaces.Route, backup *internalv1.BackupState) (*comparedUpTo, error) {
	if err := c.renewLeases(ctx, at); err != nil {
		return nil, err
	}
	compared, err := c.presentPosition(ctx, live)
	if err != nil {
		return nil, err
	}
	clockMS, err := c.presentTTLClock(ctx, live, backup)
	if err == nil && clockMS != 0 {
		err = c.catchUpTTLs(ctx, at, live, clockMS)
	}
	if err != nil {
		return nil, err
	}
	if compared == nil {
		_, err = c.reconcile(ctx, at, live, comparison{leasedKeys: true})
	} else if _, err = c.compareKeys(ctx, at, live, comparison{}); err == nil {
		err = c.keepHolders(ctx, at, live)
	}
	return compared, err
}

// catchUpTTLs compares the leases of keys with a TTL, and deletes the keys that were due before that began. With millions of them,
// it takes longer than one call may. It then returns errRewindUnfinished, after it has stored this cursor in the copy:
//
//	the TTL clock when the first call began (8 B) | position
func (c *Restorer) catchUpTTLs(ctx context.Context, at, live namespaces.Route, clockMS uint64) error {
	state, err := c.client.StateOf(ctx, at.Shard, at.Namespace)
	if err != nil {
		return err
	}
	what := comparison{keyLeases: true, until: time.Now().Add(catchUpTime)}
	if cursor := state.GetMove().GetPlace(); len(cursor) > 8 && cursor[0] == 0 { // any other is from the INVALIDATE step
		clockMS, what.from = binary.BigEndian.Uint64(cursor), cursor[8:]
	}
	step := &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECONCILE, TtlClockMs: clockMS}
	if _, err := c.client.TakeMoveStep(ctx, at, step); err != nil {
		return err
	}
	next, err := c.reconcile(ctx, at, live, what)
	if err != nil {
		return err
	}
	for step.ExpireKeys = next == nil; next == nil; {
		if done, err := c.client.TakeMoveStep(ctx, at, step); err != nil || !done.GetMore() {
			return err
		}
		if time.Now().After(what.until) {
			next = []byte{afterIssuedRows}
		}
	}
	step.To = append(binary.BigEndian.AppendUint64(nil, clockMS), next...)
	_, err = c.client.TakeMoveStep(ctx, at, step)
	return cmp.Or(err, error(errRewindUnfinished))
}

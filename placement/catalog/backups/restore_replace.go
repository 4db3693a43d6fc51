package backups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// An in-place restore builds a second namespace, and swaps it in with one transaction. The original is served
// unchanged until then, so an interrupted restore never exposes partial data.

// Rewind swaps a complete restore in for a namespace, whose data is purged. It returns the new revision, and is idempotent. It records
// the rewind, if that is not nil, so that a repeated command can be recognized.
func (c *Restorer) Rewind(
	ctx context.Context, id tenancy.NamespaceID, tenant tenancy.TenantID, name string, limits tenancy.Limits, backup *internalv1.BackupState,
	rewind *internalv1.NamespaceRewind,
) (revision uint64, err error) {
	present, err := namespaces.RequireServed(ctx, c.store, tenant, name)
	if err != nil {
		return 0, err
	}
	if present.Message.GetId() == uint64(id) {
		state, err := c.client.StateOf(ctx, shards.ShardID(present.Message.GetShardId()), id)
		return state.GetRevision(), err
	}
	r, err := c.readRestore(ctx, id)
	if err != nil {
		return 0, err
	}
	if err := c.extendRestore(ctx, id, r); err != nil { // it may have to wait for a backup
		return 0, err
	}
	at := restoredAt(id, r.Message)
	live := namespaces.RouteOf(present.Message)
	live.Epoch = 0 // a backup may be changing it
	began := time.Now()
	compared, err := c.catchUp(ctx, at, live, backup)
	if err != nil {
		return 0, err
	}
	state, err := c.client.StateOf(ctx, at.Shard, id)
	if err != nil {
		return 0, err
	}
	// Compacting the history forces every existing watch to start over.
	_, err = c.client.ProposeAt(ctx, at, &internalv1.Command{
		Operation: &internalv1.Command_Compact{Compact: &flotillav1.CompactRequest{Revision: state.GetRevision()}},
	})
	if _, done := errors.AsType[*mvcc.CompactedError](err); err != nil && !done {
		return 0, fmt.Errorf("compact namespace %d: %w", id, err)
	}
	if err := c.renewLeases(ctx, at); err != nil {
		return 0, err
	}
	if err := c.keepLeases(ctx, namespaces.RouteOf(present.Message), at, limits); err != nil {
		return 0, err
	}
	// Leave only the last changes for the pause. They may take as long to compare as they took to accumulate.
	if done, err := c.compareChanges(ctx, at, live, compared, time.Now().Add(catchUpTime+time.Since(began))); err != nil {
		return 0, err
	} else if !done {
		compared = nil
	}
	if rewind != nil {
		rewind.Revision = state.GetRevision()
	}
	how := restoredNaming(backup, state.GetRevision())
	how.replaces, how.rewind, how.audit = true, rewind, how.audit+", in place"
	how.compared = compared
	how.protected = false // a rewind restores data, and keeps the current setting
	return state.GetRevision(), c.open(ctx, at, tenant, name, limits, how)
}

// reconciledBytesMax is the approximate size limit of one RECONCILE command.
const reconciledBytesMax = 64 << 10

// comparison has the options of reconcile.
type comparison struct {
	// leasedKeys includes the keys of ordinary leases, and keyLeases the leases of keys with a TTL.
	leasedKeys, keyLeases bool
	// holders and etcdLocks compare the holders of locks and partitions instead.
	holders, etcdLocks bool
	// only limits the comparison to these keys and their leases, unless it is empty.
	only [][]byte
	// from is the position at which to start. If until is not zero, no page is started after that time.
	from  []byte
	until time.Time
}

// reconcile invalidates everything in a rewound copy that is stale in the live namespace (shards/machine/rewind.go). It runs twice:
// while the namespace is served, and again while its callers wait for the swap. The second run finds only recent changes. It skips
// the leased keys, which take too long to read, and leaves them to compareChanges.
//
// It returns the next position if it stops early.
func (c *Restorer) reconcile(ctx context.Context, rewound, live namespaces.Route, what comparison) (next []byte, err error) {
	for from := what.from; ; {
		var pages [2]*internalv1.ExportNamespaceResponse
		for i, at := range []namespaces.Route{rewound, live} {
			list := &internalv1.ExportNamespace{
				Issued: true, From: from, Epoch: at.Epoch,
				LeasedKeys: what.leasedKeys, KeyLeases: what.keyLeases, Holders: what.holders, EtcdLocks: what.etcdLocks,
				OnlyKeys: what.only,
			}
			if len(what.only) > 0 { // the live keys may have left the leases that they have in the copy
				list.OnlyLeases = machine.KeyLeasesIn(pages[0].GetIssued())
			}
			if pages[i], err = c.client.Export(ctx, at, list); err != nil {
				return nil, err
			}
		}
		from = earlier(pages[0].GetTo(), pages[1].GetTo())
		for rows := machine.DifferingRows(pages[0].GetIssued(), pages[1].GetIssued(), from); len(rows) > 0; {
			count := 0
			for size := 0; count < len(rows) && size < reconciledBytesMax; count++ {
				size += proto.Size(rows[count])
			}
			done, err := c.client.TakeMoveStep(ctx, rewound, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECONCILE, Issued: rows[:count]})
			if err != nil {
				return nil, err
			}
			rows = rows[done.GetReconciled():]
		}
		if from == nil || hasPassed(what.until) {
			return from, nil
		}
	}
}

// keepHolders gives a rewound copy the holders of the live namespace's locks, leaderships and partitions
// (shards/machine/rewind_holders.go). It follows compareKeys, and requires machine.LevelHolders.
func (c *Restorer) keepHolders(ctx context.Context, rewound, live namespaces.Route) error {
	if _, err := c.reconcile(ctx, rewound, live, comparison{holders: true}); err != nil {
		return err
	}
	return c.renewLeases(ctx, rewound) // a holder may just have renewed its lease in the live namespace
}

// leasesKeptMax bounds the leases that keepLeases grants, one after the other.
const leasesKeptMax = 1000

// keepLeases grants the live namespace's leases in the restore, without their keys. Connected applications
// continue to attach keys to them: kube-apiserver does so for a minute.
func (c *Restorer) keepLeases(ctx context.Context, from, to namespaces.Route, limits tenancy.Limits) error {
	var leases [2]*internalv1.LeaseTTLsResponse
	for i, at := range []namespaces.Route{to, from} {
		var err error
		leases[i], err = store.ResponseAs[*internalv1.LeaseTTLsResponse](c.client.QueryShard(ctx, at.Shard, at.Namespace, &internalv1.LeaseTTLsRequest{}))
		if err != nil {
			return fmt.Errorf("list the leases of namespace %d: %w", at.Namespace, err)
		}
	}
	there := make(map[int64]bool, len(leases[0].GetIds()))
	for _, id := range leases[0].GetIds() {
		there[id] = true
	}
	granted := 0
	for i, id := range leases[1].GetIds() {
		if there[id] || granted == leasesKeptMax {
			continue
		}
		granted++
		_, err := c.client.ProposeAt(ctx, to, &internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
			Request:   &flotillav1.GrantLeaseRequest{Id: id, Ttl: &durationpb.Duration{Seconds: leases[1].GetTtlSeconds()[i]}},
			LeasesMax: uint64(limits.LeasesMax),
		}}})
		if _, full := errors.AsType[*tenancy.QuotaError](err); full {
			return nil
		}
		if err != nil && !errors.Is(err, mvcc.ErrLeaseExists) {
			return fmt.Errorf("keep a lease of namespace %d: %w", from.Namespace, err)
		}
	}
	return nil
}

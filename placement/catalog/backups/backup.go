package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Exporter reads namespaces and tenants for backups.
type Exporter struct {
	store      *store.Store
	clock      *clock.Clock
	log        *slog.Logger
	audit      *audit.Writer
	allocator  *cluster.Allocator
	keys       *masterkeys.Manager
	client     *namespaces.ShardClient
	moves      *namespaces.MoveTable
	namespaces *namespaces.Table
	usage      *usage.Ledger
	cluster    *cluster.Topology
}

// NewExporter creates the Exporter from the parts of the catalog that it uses.
func NewExporter(
	st *store.Store, clk *clock.Clock, log *slog.Logger, auditor *audit.Writer,
	allocator *cluster.Allocator, keys *masterkeys.Manager, client *namespaces.ShardClient, moves *namespaces.MoveTable, names *namespaces.Table,
	ledger *usage.Ledger, members *cluster.Topology,
) *Exporter {
	return &Exporter{
		store: st, clock: clk, log: log, audit: auditor, allocator: allocator, keys: keys,
		client: client, moves: moves, namespaces: names, usage: ledger, cluster: members,
	}
}

// A Backup is a move without a target shard. The shard tracks the namespace's changes, and the move record
// prevents a concurrent move. The client reads the backup in parts, through any node. A finished or abandoned
// backup is cleaned up like an aborted move.

// Backup identifies a running backup.
type Backup struct {
	namespace    tenancy.NamespaceID
	epoch, since uint64
}

// String returns the ID that clients use for the backup.
func (b Backup) String() string { return fmt.Sprintf("%d-%d-%d", b.namespace, b.epoch, b.since) }

// ParseBackup parses the result of Backup.String.
func ParseBackup(text string) (b Backup, err error) {
	if _, err := fmt.Sscanf(text, "%d-%d-%d", &b.namespace, &b.epoch, &b.since); err != nil || b.String() != text {
		return b, errBackupOver
	}
	return b, nil
}

var (
	errBackupOver = rules.StateError("backup not found: it has finished, or was aborted after one minute of inactivity",
		"start a new backup")
	errRestoreOver = rules.StateError("restore not found: it has finished, or was aborted after one minute of inactivity",
		"begin again")
)

// BeginBackup starts a backup of a namespace. A retry with the same request ID returns the same backup. Its errors
// include tenancy.ErrNamespaceNotFound.
func (c *Exporter) BeginBackup(ctx context.Context, tenant tenancy.TenantID, name, requestID string) (b Backup, err error) {
	err = store.RetryConflicts(ctx, func() error {
		r, err := namespaces.RequireServed(ctx, c.store, tenant, name)
		if err != nil {
			return cmp.Or(rules.CheckHandedOver(r.Message), err) // a set skips a namespace that has moved, but must wait for one that is moving
		}
		if err := namespaces.CheckNotLost(r.Message); err != nil {
			return err
		}
		b = Backup{namespace: tenancy.NamespaceID(r.Message.GetId()), epoch: r.Message.GetEpoch(), since: c.clock.NowMS()}
		present, err := c.store.ReadMove(ctx, b.namespace)
		if err != nil {
			return err
		}
		if present.Exists() && requestID != "" && present.Message.GetRequestId() == requestID {
			b.epoch, b.since = present.Message.GetEpoch(), present.Message.GetSinceMs()
			return nil
		}
		if present.Exists() {
			return namespaces.Occupied("the namespace cannot be backed up", present.Message)
		}
		var t store.Txn
		t.Expect(store.NamespaceKey(tenant, name), r.Revision)
		t.Replace(store.MoveKey(b.namespace), 0, &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, FromShardId: r.Message.GetShardId(), Epoch: b.epoch,
			State: rules.MoveCopying, SinceMs: b.since,
			UntilMs: b.since + uint64(rules.BackupIdle.Milliseconds()), By: audit.ActorOf(ctx), Reason: "it is being backed up", RequestId: requestID,
		})
		return c.audit.CommitForTenant(ctx, &t, tenant, name, "backed up")
	})
	return b, err
}

// backup reads the record of a running backup.
func (c *Exporter) backup(ctx context.Context, b Backup) (*namespaces.Move, error) {
	r, err := c.store.ReadMove(ctx, b.namespace)
	if err != nil {
		return nil, err
	}
	copying := r.Message.GetToShardId() == 0 && r.Message.GetState() == rules.MoveCopying
	if !copying || r.Message.GetDeparture() >= rules.DepartureCopying || r.Message.GetEpoch() != b.epoch || r.Message.GetSinceMs() != b.since {
		return nil, errBackupOver
	}
	return &namespaces.Move{Namespace: b.namespace, Record: r.Message}, nil
}

// ReadBackup reads the part of a backup that starts at from, which is nil for the first part. The first part
// indicates whether the backup is incremental. The last part comes with a state.
func (c *Exporter) ReadBackup(
	ctx context.Context, b Backup, from []byte, since *internalv1.BackupState, bytesMax uint32,
) (*internalv1.ExportNamespaceResponse, *internalv1.BackupState, error) {
	m, err := c.backup(ctx, b)
	if err != nil {
		return nil, nil, err
	}
	at := namespaces.Route{Namespace: b.namespace, Shard: shards.ShardID(m.Record.GetFromShardId()), Epoch: b.epoch}
	if len(from) == 0 {
		if _, err := c.client.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW, WithoutLeases: true}); err != nil {
			return nil, nil, err
		}
	}
	export := &internalv1.ExportNamespace{From: from, BytesMax: bytesMax, Whole: true, Epoch: b.epoch}
	if len(from) == 0 && since.GetNamespaceId() == uint64(b.namespace) {
		cluster, err := c.store.Cluster(ctx)
		if err != nil {
			return nil, nil, err
		}
		if cluster.GetClusterId() == since.GetClusterId() {
			export.Since, export.SinceBackup = since.GetState().GetRevision(), since.GetId()
		}
	}
	now := c.clock.NowMS() // the exported data is at least this recent
	part, err := c.client.Export(ctx, at, export)
	if _, over := errors.AsType[*machine.WrongEpochError](err); over {
		return nil, nil, errBackupOver
	}
	if err != nil {
		return nil, nil, err
	}
	if until := now + uint64(rules.BackupIdle.Milliseconds()); m.Record.GetUntilMs()+uint64(rules.BackupIdle.Milliseconds())/4 < until {
		m.Record.UntilMs, m.Record.KeysDone, m.Record.Keys = until, part.GetKeysDone(), part.GetKeys()
		if err := c.moves.KeepMove(ctx, m); err != nil && !errors.Is(err, namespaces.ErrMoveOver) { // in that case, the next read fails
			return nil, nil, err
		}
	}
	if part.GetState() == nil {
		return part, nil, nil
	}
	ns, err := c.store.ReadNamespace(ctx, tenancy.TenantID(m.Record.GetTenant()), m.Record.GetNamespace())
	if err != nil {
		return nil, nil, err
	}
	cluster, err := c.store.Cluster(ctx)
	return part, &internalv1.BackupState{
		State: part.GetState(), TimeMs: now, Level: cluster.GetLevel(), ClusterId: cluster.GetClusterId(), NamespaceId: uint64(b.namespace),
		Id: b.since, DeletionProtection: ns.Message.GetDeletionProtection(),
	}, err
}

// EndBackup stops a backup, whether or not it was read completely. It is idempotent.
func (c *Exporter) EndBackup(ctx context.Context, b Backup) error {
	m, err := c.backup(ctx, b)
	if err == nil {
		err = c.moves.AbortMove(ctx, m, "", b.since)
	}
	if errors.Is(err, errBackupOver) || errors.Is(err, namespaces.ErrMoveOver) {
		return nil
	}
	if err != nil {
		return err
	}
	// Send the new epoch to the shard now. Otherwise it would reject reads until the mover runs.
	return c.moves.SettleMove(ctx, m, namespaces.StayAt(m), internalv1.MoveStep_MOVE_STEP_STAY, internalv1.MoveStep_MOVE_STEP_SETTLE)
}

func idleDeadline(now time.Time) uint64 { return uint64(now.Add(rules.BackupIdle).UnixMilli()) }

package backups

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Restorer restores namespaces and tenants from backups.
type Restorer struct {
	store       *store.Store
	clock       *clock.Clock
	log         *slog.Logger
	audit       *audit.Writer
	allocator   *cluster.Allocator
	cluster     *cluster.Topology
	credentials *tenants.Credentials
	keys        *masterkeys.Manager
	sso         *signin.Providers
	client      *namespaces.ShardClient
	moves       *namespaces.MoveTable
	namespaces  *namespaces.Table
	etcd        *etcdusers.Users
	usage       *usage.Ledger
	backups     *Exporter

	// started lists the restores that this node has started, and that may still be running. allocator.mu protects it.
	started []tenancy.NamespaceID
}

// NewRestorer creates the Restorer from the parts of the catalog that it uses.
func NewRestorer(
	st *store.Store, clk *clock.Clock, log *slog.Logger, auditor *audit.Writer,
	allocator *cluster.Allocator, members *cluster.Topology, credentials *tenants.Credentials, keys *masterkeys.Manager, sso *signin.Providers,
	client *namespaces.ShardClient, moves *namespaces.MoveTable, names *namespaces.Table, etcd *etcdusers.Users, ledger *usage.Ledger,
	backups *Exporter,
) *Restorer {
	return &Restorer{
		store: st, clock: clk, log: log, audit: auditor, allocator: allocator, cluster: members,
		credentials: credentials, keys: keys, sso: sso, client: client, moves: moves, namespaces: names, etcd: etcd,
		usage: ledger, backups: backups,
	}
}

// A restore writes to a new namespace number that has only a purge record, so an abandoned restore is cleaned up
// automatically. Once the shard has all the data, one transaction assigns the name, so clients never see partial
// data. The namespace then settles as it does after a move.

const (
	// restoresCounted limits the running restores that are counted when choosing a shard.
	restoresCounted = 1000
	// vacantTime limits how long requests to an empty namespace are blocked while it is replaced.
	vacantTime = 5 * time.Second
)

// BeginRestore starts restoring a namespace. The backup's state can be omitted until the end. An existing
// namespace with the name must be empty.
func (c *Restorer) BeginRestore(ctx context.Context, tenant tenancy.TenantID, name string, limits tenancy.Limits, backup *internalv1.BackupState) (id tenancy.NamespaceID, err error) {
	return c.beginRestore(ctx, tenant, name, limits, backup, false)
}

// BeginReplacement is BeginRestore for a restore that finishes with Rewind or Arrive. The namespace must exist,
// and can have data.
func (c *Restorer) BeginReplacement(ctx context.Context, tenant tenancy.TenantID, name string, limits tenancy.Limits, backup *internalv1.BackupState) (id tenancy.NamespaceID, err error) {
	return c.beginRestore(ctx, tenant, name, limits, backup, true)
}

func (c *Restorer) beginRestore(
	ctx context.Context, tenant tenancy.TenantID, name string, limits tenancy.Limits, backup *internalv1.BackupState, replaces bool,
) (id tenancy.NamespaceID, err error) {
	if err := tenancy.ValidateName("namespace", name); err != nil {
		return 0, err
	}
	if backup.GetState() != nil { // otherwise it is checked at the end
		if _, err := c.restoredState(0, backup, backup, 0); err != nil {
			return 0, err
		}
	}
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	err = store.RetryConflicts(ctx, func() error {
		if err := c.store.RequireLevel(ctx, backup.GetLevel()); err != nil {
			return err
		}
		owner, present, err := c.readTarget(ctx, tenant, name, limits)
		if err != nil {
			return err
		}
		if err := rules.CheckUnprotected(name, present.Message); err != nil { // assignName checks again
			return err
		}
		if replaces && !present.Exists() {
			return tenancy.ErrNamespaceNotFound
		}
		if present.Exists() && !replaces {
			if err := c.client.CheckEmpty(ctx, tenant, name, present.Message); err != nil {
				return err
			}
		}
		placer, err := c.allocator.NewPlacer(ctx)
		if err != nil {
			return err
		}
		if len(placer.Shards) == 0 {
			return cluster.ErrNoShard
		}
		if err := c.countRestores(ctx, placer.Shards); err != nil {
			return err
		}
		if present.Exists() { // the restore will delete it
			cluster.BeginAbove(placer.Cluster.Message, present.Message, c.clock.Now())
		}
		var t store.Txn
		id = tenancy.NamespaceID(cluster.NextNumber(placer.Cluster.Message, c.clock.Now()))
		placer.Changed = true
		placer.Finish(&t)
		t.Replace(store.PurgeKey(id), 0, &internalv1.PurgeRecord{
			ShardId: uint64(cluster.Emptiest(placer.Shards).ID), Epoch: store.FirstEpoch + 1,
			Tenant: string(tenant), TenantNumber: owner.Message.GetNumber(), RestoreUntilMs: idleDeadline(c.clock.Now()),
			RestedBuckets: machine.Rested(time.UnixMilli(int64(cmp.Or(backup.GetTimeMs(), c.clock.NowMS()))), c.clock.Now()),
			Continues:     rules.Restoring(owner.Message) && owner.Message.GetRestore().GetContinues() && !replaces,
		})
		return c.store.Commit(ctx, &t)
	})
	if err == nil && len(c.started) < restoresCounted {
		c.started = append(c.started, id)
	}
	return id, err
}

// countRestores adds this node's running restores to the shards' namespace counts, so that concurrent restores use
// different shards. Listing the purge records instead would scan a tombstone for every recent restore and deletion.
func (c *Restorer) countRestores(ctx context.Context, list []cluster.ShardRecord) error {
	purges, err := store.ReadEach[internalv1.PurgeRecord](ctx, c.store, c.started, store.PurgeKey)
	if err != nil {
		return err
	}
	var running []tenancy.NamespaceID
	for n, p := range purges {
		if p.Message.GetRestoreUntilMs() == 0 {
			continue
		}
		running = append(running, c.started[n])
		for i := range list {
			if uint64(list[i].ID) == p.Message.GetShardId() {
				list[i].Message.Namespaces++
			}
		}
	}
	c.started = running
	return nil
}

// restoredState returns the initial state of a namespace restored from backup, whose chain starts at base.
func (c *Restorer) restoredState(id tenancy.NamespaceID, backup, base *internalv1.BackupState, rested uint64) (*internalv1.NamespaceState, error) {
	state, err := machine.RestoredState(id, backup.GetState(), base.GetState(), time.UnixMilli(int64(backup.GetTimeMs())), c.clock.Now(), rested)
	if err != nil {
		return nil, fmt.Errorf("restore a namespace: %w", err)
	}
	return state, nil
}

// restoredRows converts the rows of a backup. With continues, they keep the storage usage of the original.
func restoredRows(rows []*internalv1.MovedRow, rested uint64, continues bool) ([]*internalv1.MovedRow, error) {
	if continues {
		return machine.RestoredWithUsage(rows, rested)
	}
	return machine.Restored(rows, rested)
}

// arrivalOf returns the step that completes a restore after the given number of parts. continues is as in restoredRows.
func arrivalOf(parts uint64, state *internalv1.NamespaceState, backup *internalv1.BackupState, continues bool) (step *internalv1.MoveNamespace, err error) {
	step = &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_ARRIVE, From: restorePosition(parts), State: state}
	if continues {
		step.Rows, err = machine.ContinueUsage(state, backup.GetState())
	}
	return step, err
}

// readTarget reads the target tenant and the namespace that currently has the name.
func (c *Restorer) readTarget(ctx context.Context, tenant tenancy.TenantID, name string, limits tenancy.Limits) (
	owner store.Record[*internalv1.TenantRecord], present store.Record[*internalv1.NamespaceRecord], err error,
) {
	if owner, err = c.store.RequireTenant(ctx, tenant); err != nil {
		return owner, present, err
	}
	if owner.Message.GetState() == tenants.Deleting {
		return owner, present, rules.WrongState(tenant, owner.Message)
	}
	if present, err = c.store.ReadNamespace(ctx, tenant, name); err == nil && !present.Exists() && !rules.Restoring(owner.Message) { // a tenant restore is exempt from the limit
		err = limits.CheckNamespaces(owner.Message.GetNamespaces(), 1)
	}
	return owner, present, err
}

// readRestore reads the record of a running restore.
func (c *Restorer) readRestore(ctx context.Context, id tenancy.NamespaceID) (store.Record[*internalv1.PurgeRecord], error) {
	r, err := store.Read(ctx, c.store, store.PurgeKey(id), &internalv1.PurgeRecord{})
	if err == nil && r.Message.GetRestoreUntilMs() == 0 {
		err = errRestoreOver
	}
	return r, err
}

// restorePosition encodes the number of parts that the shard has received.
func restorePosition(parts uint64) []byte {
	if parts == 0 {
		return nil
	}
	return binary.BigEndian.AppendUint64(nil, parts)
}

// WriteRestore sends a numbered part of a backup to the target shard.
func (c *Restorer) WriteRestore(ctx context.Context, id tenancy.NamespaceID, part uint64, rows []*internalv1.MovedRow) error {
	r, err := c.readRestore(ctx, id)
	if err != nil {
		return err
	}
	taken, err := restoredRows(rows, r.Message.GetRestedBuckets(), r.Message.GetContinues())
	if err != nil {
		return fmt.Errorf("restore a namespace: %w", err)
	}
	if err := c.extendRestore(ctx, id, r); err != nil {
		return err
	}
	response, err := c.client.TakeMoveStep(ctx, restoredAt(id, r.Message), &internalv1.MoveNamespace{
		Step: internalv1.MoveStep_MOVE_STEP_RECEIVE, From: restorePosition(part), To: restorePosition(part + 1), Rows: taken,
	})
	if err != nil {
		return err
	}
	if string(response.GetTo()) != string(restorePosition(part+1)) {
		return errRestoreOver
	}
	return nil
}

// extendRestore extends a restore's inactivity deadline, unless it was extended recently.
func (c *Restorer) extendRestore(ctx context.Context, id tenancy.NamespaceID, r store.Record[*internalv1.PurgeRecord]) error {
	until := idleDeadline(c.clock.Now())
	if r.Message.GetRestoreUntilMs()+uint64(rules.BackupIdle.Milliseconds())/4 >= until {
		return nil
	}
	r.Message.RestoreUntilMs = until
	return c.store.CommitOne(ctx, store.PurgeKey(id), r.Revision, r.Message)
}

func restoredAt(id tenancy.NamespaceID, r *internalv1.PurgeRecord) namespaces.Route {
	return namespaces.Route{Namespace: id, Shard: shards.ShardID(r.GetShardId()), Epoch: store.FirstEpoch}
}

// Restored describes a backup whose parts have all been written.
type Restored struct {
	// Backup has the backup's counters, and Base those of the first backup in its chain.
	Backup, Base *internalv1.BackupState
	// Parts is the number of parts.
	Parts uint64
}

// CompleteRestore marks the data as complete, and returns the revision at which the namespace continues. It is
// idempotent.
func (c *Restorer) CompleteRestore(ctx context.Context, id tenancy.NamespaceID, what Restored) (revision uint64, err error) {
	r, err := c.readRestore(ctx, id)
	if err != nil {
		return 0, err
	}
	state, err := c.restoredState(id, what.Backup, what.Base, r.Message.GetRestedBuckets())
	if err != nil {
		return 0, err
	}
	arrive, err := arrivalOf(what.Parts, state, what.Backup, r.Message.GetContinues())
	if err != nil {
		return 0, err
	}
	at := restoredAt(id, r.Message)
	for _, step := range []*internalv1.MoveNamespace{
		{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE}, // the backup may have had no parts
		arrive,
	} {
		if _, err := c.client.TakeMoveStep(ctx, at, step); err != nil {
			return 0, err
		}
	}
	if err := c.extendRestore(ctx, id, r); err != nil {
		return 0, err
	}
	is, err := c.client.StateOf(ctx, at.Shard, id)
	return is.GetRestoredRevision(), err
}

// EndRestore completes a restore and starts serving the namespace. It returns the revision at which the namespace
// continues, and is idempotent.
func (c *Restorer) EndRestore(
	ctx context.Context, id tenancy.NamespaceID, tenant tenancy.TenantID, name string, limits tenancy.Limits, what Restored,
) (revision uint64, err error) {
	present, err := c.store.ReadNamespace(ctx, tenant, name)
	if err != nil {
		return 0, err
	}
	if present.Message.GetId() == uint64(id) {
		state, err := c.client.StateOf(ctx, shards.ShardID(present.Message.GetShardId()), id)
		return state.GetRestoredRevision(), err
	}
	if revision, err = c.CompleteRestore(ctx, id, what); err != nil {
		return 0, err
	}
	r, err := c.readRestore(ctx, id)
	if err != nil {
		return 0, err
	}
	at := restoredAt(id, r.Message)
	owner, err := c.store.RequireTenant(ctx, tenant)
	if err != nil {
		return 0, err
	}
	if err := c.invalidate(ctx, at, rules.Restoring(owner.Message)); err != nil {
		return 0, err
	}
	state, err := c.client.StateOf(ctx, at.Shard, id)
	if err != nil {
		return 0, err
	}
	how := restoredNaming(what.Backup, revision)
	how.asleep = state.GetKeepsLeases()
	return revision, c.open(ctx, at, tenant, name, limits, how)
}

// invalidate makes a complete restore reject the fencing tokens and receipts of its backup (shards/machine/invalidate.go). After an
// error, the next call continues where this one stopped. With keepLeases, no lease expires until the namespace is woken.
func (c *Restorer) invalidate(ctx context.Context, at namespaces.Route, keepLeases bool) error {
	for renewed := time.Now(); ; {
		if !keepLeases && time.Since(renewed) > alignTime {
			if err := c.renewLeases(ctx, at); err != nil {
				return err
			}
			renewed = time.Now()
		}
		step, err := c.client.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_INVALIDATE, KeepLeases: keepLeases})
		if err != nil || !step.GetMore() {
			return err
		}
	}
}

// naming has the options of assignName.
type naming struct {
	// highest is an upper bound for the restored revision and fencing token.
	highest uint64
	// replaces allows replacing a namespace that has data.
	replaces bool
	// rewind is stored with the namespace; nil unless it is rewound.
	rewind *internalv1.NamespaceRewind
	// compared says which changes of the replaced namespace have been compared, if that is known.
	compared *comparedUpTo
	// ticket is set if the namespace arrives from another cluster.
	ticket string
	// asleep makes the first request wake the namespace, which restarts the leases that it keeps.
	asleep bool
	// protected turns deletion protection on.
	protected bool
	// original is stored with the namespace if its tenant is being restored too.
	original string
	// audit is the detail of the audit log entry.
	audit string
}

// restoredNaming returns the naming for a backup that continues at revision.
func restoredNaming(backup *internalv1.BackupState, revision uint64) naming {
	state, made := backup.GetState(), time.UnixMilli(int64(backup.GetTimeMs())).UTC().Format(time.RFC3339)
	return naming{
		// Fencing tokens were raised by the same amount as revisions.
		highest:   revision + state.GetFencingToken() - min(state.GetFencingToken(), state.GetRevision()),
		audit:     fmt.Sprintf("restored from a backup of %s, at revision %d", made, state.GetRevision()),
		protected: backup.GetDeletionProtection(),
		original:  Location(backup.GetClusterId(), tenancy.NamespaceID(backup.GetNamespaceId())),
	}
}

// open starts serving a completely restored namespace.
func (c *Restorer) open(ctx context.Context, at namespaces.Route, tenant tenancy.TenantID, name string, limits tenancy.Limits, how naming) error {
	if err := c.assignName(ctx, at, tenant, name, limits, how); err != nil {
		return err
	}
	settling := &namespaces.Move{Namespace: at.Namespace, Record: &internalv1.NamespaceMoveRecord{}}
	if err := c.moves.SettleMove(ctx, settling, at, internalv1.MoveStep_MOVE_STEP_SETTLE); err != nil {
		c.log.Debug("cleanup after a restore failed, will retry", "namespace_id", uint64(at.Namespace), "err", err)
	}
	return nil
}

// assignName points a name at a completely restored namespace.
func (c *Restorer) assignName(ctx context.Context, at namespaces.Route, tenant tenancy.TenantID, name string, limits tenancy.Limits, how naming) error {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	return store.RetryConflicts(ctx, func() error {
		r, err := c.readRestore(ctx, at.Namespace)
		if err != nil {
			return err
		}
		owner, present, err := c.readTarget(ctx, tenant, name, limits)
		if err != nil {
			return err
		}
		if string(tenant) != r.Message.GetTenant() || owner.Message.GetNumber() != r.Message.GetTenantNumber() {
			return errRestoreOver
		}
		if err := rules.CheckUnprotected(name, present.Message); err != nil {
			return err
		}
		if how.protected {
			if err := rules.CheckProtectable(tenant, owner.Message); err != nil {
				return err
			}
			owner.Message.ProtectedNamespaces++
		}
		var t store.Txn
		moved := map[shards.ShardID]int64{at.Shard: 1}
		switch {
		case how.ticket != present.Message.GetElsewhere().GetTicket() && how.ticket != "": // D1
			err = errDepartureOver
		case how.ticket != "":
			err = c.moves.PurgeLater(ctx, &t, rules.RefOf(tenant, owner.Message), present.Message)
		case present.Exists():
			err = c.vacate(ctx, &t, at, tenant, name, owner.Message, present, how)
		default:
			owner.Message.Namespaces++
		}
		if err != nil {
			return err
		}
		if present.Exists() {
			moved[shards.ShardID(present.Message.GetShardId())]--
		}
		t.RemoveAt(store.PurgeKey(at.Namespace), r.Revision)
		t.Replace(store.TenantKey(tenant), owner.Revision, owner.Message)
		named := &internalv1.NamespaceRecord{
			Id: uint64(at.Namespace), ShardId: uint64(at.Shard), Epoch: at.Epoch, CreateTimeMs: c.clock.NowMS(),
			Restored: true, RestoredRevision: how.highest, ArrivalTicket: cmp.Or(how.ticket, present.Message.GetArrivalTicket()),
			Rewind: how.rewind, DeletionProtection: how.protected, Asleep: how.asleep,
		}
		if rules.Restoring(owner.Message) {
			named.Original = how.original
		}
		t.Replace(store.NamespaceKey(tenant, name), present.Revision, named)
		t.Replace(store.MoveKey(at.Namespace), 0, &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, ToShardId: uint64(at.Shard), Epoch: at.Epoch - 1,
			State: namespaces.MoveDone, SinceMs: c.clock.NowMS(), By: audit.ActorOf(ctx),
		})
		if err := c.moves.AdjustShardCounts(ctx, &t, moved); err != nil {
			return err
		}
		return c.audit.Commit(ctx, &t, rules.RefOf(tenant, owner.Message), name, how.audit)
	})
}

// vacate prepares the replacement of a namespace by a restored one. It blocks requests until t commits. If the
// restore is abandoned, the old namespace resumes as it does after an abandoned backup.
func (c *Restorer) vacate(
	ctx context.Context, t *store.Txn, by namespaces.Route, tenant tenancy.TenantID, name string,
	owner *internalv1.TenantRecord, present store.Record[*internalv1.NamespaceRecord], how naming,
) error {
	if err := namespaces.CheckHere(present.Message); err != nil {
		return err
	}
	id := tenancy.NamespaceID(present.Message.GetId())
	m, err := c.store.ReadMove(ctx, id)
	if err != nil {
		return err
	}
	reason := fmt.Sprintf("replaced by restored namespace %d", by.Namespace)
	if !m.Exists() {
		pause := pauseTime // a rewind is reconciled meanwhile
		if !how.replaces {
			pause = vacantTime
			if err := c.client.CheckEmpty(ctx, tenant, name, present.Message); err != nil {
				return err
			}
		}
		m.Message = &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, FromShardId: present.Message.GetShardId(), Epoch: present.Message.GetEpoch(),
			State: rules.MoveCopying, SinceMs: c.clock.NowMS(),
			UntilMs: uint64(c.clock.Now().Add(pause).UnixMilli()), By: audit.ActorOf(ctx), Reason: reason,
		}
		var begin store.Txn
		begin.Expect(store.NamespaceKey(tenant, name), present.Revision)
		begin.Replace(store.MoveKey(id), 0, m.Message)
		if err := c.store.Commit(ctx, &begin); err != nil {
			return err
		}
		if m, err = c.store.ReadMove(ctx, id); err != nil {
			return err
		}
	}
	if m.Message.GetReason() != reason || m.Message.GetState() != rules.MoveCopying {
		return namespaces.Occupied("the namespace cannot be restored", m.Message)
	}
	at := namespaces.Route{Namespace: id, Shard: shards.ShardID(present.Message.GetShardId()), Epoch: m.Message.GetEpoch()}
	_, err = c.client.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW, WithoutLeases: true})
	if late, ok := errors.AsType[*machine.WrongEpochError](err); err != nil && (!ok || late.Epoch != at.Epoch+1) { // LEAVE checks an earlier attempt's stage
		return err
	}
	at.Epoch++
	left, err := c.client.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
	if err != nil {
		return err
	}
	var rejected error
	switch state := left.GetState(); {
	case how.replaces && state.GetRevision() >= how.highest:
		rejected = rules.StateError("the namespace has reached a higher revision than its restored copy", "nothing was changed, check the clocks of the nodes")
	case !how.replaces && (state.GetKeys() > 0 || state.GetLeases() > 0): // written since the first check
		rejected = namespaces.InUse(tenant, name)
	case how.replaces:
		rejected = c.reconcilePaused(ctx, by, at, how.compared)
	}
	if rejected != nil {
		if err := c.backups.EndBackup(ctx, Backup{namespace: id, epoch: m.Message.GetEpoch(), since: m.Message.GetSinceMs()}); err != nil {
			return err
		}
		return rejected
	}
	t.RemoveAt(store.MoveKey(id), m.Revision)
	purge := namespaces.PurgeOf(rules.RefOf(tenant, owner), present.Message)
	purge.Epoch = at.Epoch + namespaces.AbortEpochs
	t.Put(store.PurgeKey(id), purge)
	return nil
}

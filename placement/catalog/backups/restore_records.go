package backups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Restored records never replace the cluster's own audit log entries, usage, roles or sessions. Writing a part twice has no
// effect. The progress is stored too, so that running a restore again does not bring back a session that has since been revoked.

// recordsOfChangeMax limits the records that one transaction restores. Each uses up to two operations.
const recordsOfChangeMax = 400

var errRecordsRestoreOver = rules.StateError("the records of this backup are not being restored: another restore has begun since, or this one has not begun",
	"run the restore again")

// RecordsWrite is a part of the records in another cluster's backup.
type RecordsWrite struct {
	// ClusterID and Digest identify the restore that BeginClusterRestore began.
	ClusterID string
	Digest    []byte
	// Offset and End are the positions of the part's start and end.
	Offset, End uint64
	// Records are in the order of the backup: all history, followed by the current records.
	Records []*internalv1.BackupRecord
	// Last is true if no records follow.
	Last bool
	// WithoutSessions skips the sessions.
	WithoutSessions bool
}

// WriteRecords restores a part of another cluster's records. The parts must be written in order. It is idempotent.
func (c *Restorer) WriteRecords(ctx context.Context, w RecordsWrite) error {
	if err := checkClusterID(w.ClusterID); err != nil {
		return err
	}
	source, err := store.Read(ctx, c.store, store.SourceKey(w.ClusterID), &internalv1.SourceRecord{})
	if err != nil {
		return err
	}
	if pending, err := w.pending(source); !pending {
		return err
	}
	part := &restoredRecords{Restorer: c, source: source.Message, clusterID: w.ClusterID, days: make(usage.Days)}
	for _, r := range w.Records {
		if err := part.add(r.GetKey(), r.GetValue()); err != nil {
			return mvcc.Invalid("rows", "contains an invalid record (%.30q)", store.KindOf(r.GetKey()))
		}
	}
	if w.WithoutSessions {
		part.sessions = nil
	}
	if err := part.write(ctx); err != nil {
		return err
	}
	return store.RetryConflicts(ctx, func() error {
		source, err := store.Read(ctx, c.store, store.SourceKey(w.ClusterID), &internalv1.SourceRecord{})
		if err != nil {
			return err
		}
		if pending, err := w.pending(source); !pending {
			return err
		}
		source.Message.Offset, source.Message.Done = w.End, w.Last
		var t store.Txn
		t.Replace(store.SourceKey(w.ClusterID), source.Revision, source.Message)
		if w.Last {
			c.audit.Add(ctx, &t, tenancy.TenantRef{}, "cluster", "audit log and usage restored from the cluster "+w.ClusterID)
		}
		return c.store.Commit(ctx, &t)
	})
}

// pending reports whether the part still has to be written. It returns an error if the part is not the next one.
func (w *RecordsWrite) pending(source store.Record[*internalv1.SourceRecord]) (bool, error) {
	is := source.Message
	if !source.Exists() || !bytes.Equal(is.GetBackup(), w.Digest) || w.Offset > is.GetOffset() {
		return false, errRecordsRestoreOver
	}
	return !is.GetDone() && (w.End > is.GetOffset() || w.Last && w.End == is.GetOffset()), nil
}

// restoredRecords holds the decoded records of a part by their keys in this cluster. A later record replaces an earlier one.
type restoredRecords struct {
	*Restorer
	source    *internalv1.SourceRecord
	clusterID string

	entries  map[string]*internalv1.AuditRecord
	usage    map[string]restoredUsage
	days     usage.Days // merged instead of replaced, also with this cluster's rows (U1)
	keyUses  map[string]*internalv1.KeyUseRecord
	removed  map[tenancy.TenantNumber]*internalv1.RemovedTenantRecord
	roles    map[string]*internalv1.EtcdNameRecord
	revoked  map[string]*internalv1.CertificateSet
	sessions map[tenancy.TenantID][]signin.Session
}

// restoredUsage is a ledger row that is not packed.
type restoredUsage struct {
	value []byte
	// due is the number of its tenant, if that was in its grace period. If it was resumed during the backup, it was restored
	// with its namespaces, which have this usage.
	due tenancy.TenantNumber
}

var errInvalidRecord = errors.New("invalid record")

// add decodes a record. It ignores the usage and the records of tenants that have no reserved number.
func (p *restoredRecords) add(key string, value []byte) error {
	kind, name, _ := strings.Cut(key, "/")
	if name == "" || len(key) > mvcc.HardLimits.KeyBytesMax/2 {
		return errInvalidRecord
	}
	switch prefix := kind + "/"; prefix {
	case store.AuditPrefix:
		r, err := decodeInto(&p.entries, key, value)
		if err != nil || r.GetEntry() == nil || !audit.ValidID(name) {
			return errInvalidRecord
		}
		r.Entry.TenantNumber = uint64(reservedNumber(p.source, r.GetEntry().GetTenantNumber()))
		return nil
	case usage.Prefix, dueUsagePrefix:
		return p.addUsage(name, value, prefix == dueUsagePrefix)
	case tenants.KeyUsesPrefix:
		_, err := decodeInto(&p.keyUses, name, value)
		return err
	case store.RemovedPrefix:
		number, invalid := strconv.ParseUint(name, 16, 64)
		_, err := decodeInto(&p.removed, reservedNumber(p.source, number), value)
		delete(p.removed, 0)
		return cmp.Or(invalid, err)
	case etcdusers.RolesPrefix:
		r, err := decodeInto(&p.roles, key, value)
		if err != nil || r.GetTenant() != "" || r.GetRole().GetName() != name {
			return errInvalidRecord
		}
		return nil
	case etcdusers.RevokedPrefix:
		_, err := decodeInto(&p.revoked, key, value)
		return err
	case store.SessionsPrefix:
		tenant, id, _ := strings.Cut(name, "/")
		r, err := store.Decode(kind, value, &internalv1.SSOSessionRecord{})
		if err != nil || id == "" || id == signin.SessionsLock {
			return errInvalidRecord
		}
		owner := tenancy.TenantID(tenant)
		rules.AddTo(&p.sessions, owner, append(p.sessions[owner], signin.Session{SSOSessionRecord: r, ID: id}))
		return nil
	default:
		return errInvalidRecord
	}
}

// addUsage adds the ledger row OWNER/HOUR/BOOT, unless it has expired.
func (p *restoredRecords) addUsage(name string, value []byte, due bool) error {
	owner, rest, _ := strings.Cut(name, "/")
	hour, err := usage.HourOf(rest)
	stored := &internalv1.UsageRecord{}
	if err := cmp.Or(err, proto.Unmarshal(value, stored)); err != nil {
		return err
	}
	of := tenancy.TenantRef{ID: tenancy.TenantID(owner)}
	if text, numbered := strings.CutPrefix(owner, "#"); numbered {
		number, err := strconv.ParseUint(text, 10, 64)
		if of.Number = reservedNumber(p.source, number); err != nil || of.Number == 0 {
			return err
		}
	}
	if hour+usage.HoursKept < p.clock.NowMS()/rules.HourMS {
		return nil
	}
	for _, total := range stored.GetHours() {
		if total.GetHour() >= usage.DayHours || total.GetUsage() == nil {
			return errInvalidRecord
		}
	}
	if key, hours, ok := usage.DayTotalsOf(of.Number, rest, stored); ok {
		p.days.Merge(key, hours)
		return nil
	}
	_, boot, _ := strings.Cut(rest, "/")
	if strings.HasPrefix(boot, usage.DeletedBoot) {
		boot = usage.ForeignBoot(p.clusterID, boot)
	}
	row := restoredUsage{value: value}
	if due {
		row.due = of.Number
	}
	rules.AddTo(&p.usage, usage.HourKey(of, hour)+boot, row)
	return nil
}

// decodeInto decodes a record and stores it in a map.
func decodeInto[K comparable, R any, M store.Pointer[R]](into *map[K]M, key K, value []byte) (M, error) {
	message := M(new(R))
	rules.AddTo(into, key, message)
	return message, proto.Unmarshal(value, message)
}

func (p *restoredRecords) write(ctx context.Context) error {
	if err := inChanges(ctx, p.entries, p.writeAudit); err != nil {
		return err
	}
	if err := inChanges(ctx, p.usage, p.writeUsage); err != nil {
		return err
	}
	if err := store.RetryConflicts(ctx, func() error { return p.Restorer.usage.MergeDays(ctx, p.days, &store.Txn{}) }); err != nil {
		return err
	}
	if err := inChanges(ctx, p.keyUses, p.writeKeyUses); err != nil {
		return err
	}
	if err := inChanges(ctx, p.removed, p.writeRemoved); err != nil {
		return err
	}
	if err := inChanges(ctx, p.roles, p.writeRoles); err != nil {
		return err
	}
	writeRevoked := func(ctx context.Context, keys []string) error { return p.etcd.RestoreRevoked(ctx, p.revoked, keys) }
	if err := inChanges(ctx, p.revoked, writeRevoked); err != nil {
		return err
	}
	for tenant, list := range p.sessions {
		if err := store.RetryConflicts(ctx, func() error { return p.sso.RestoreSessions(ctx, tenant, list) }); err != nil {
			return err
		}
	}
	return nil
}

// inChanges calls write with as many keys of records as fit in a transaction, and retries conflicts.
func inChanges[K cmp.Ordered, V any](ctx context.Context, records map[K]V, write func(context.Context, []K) error) error {
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(records)), recordsOfChangeMax) {
		if err := store.RetryConflicts(ctx, func() error { return write(ctx, keys) }); err != nil {
			return err
		}
	}
	return nil
}

// putAbsent calls put for each of the keys that has no record, and commits the result.
func (p *restoredRecords) putAbsent(ctx context.Context, keys []string, put func(t *store.Txn, key string)) error {
	present, err := store.ReadEach[emptypb.Empty](ctx, p.store, keys, func(key string) string { return key })
	if err != nil {
		return err
	}
	var t store.Txn
	for i, key := range keys {
		if !present[i].Exists() {
			put(&t, key)
		}
	}
	return p.store.CommitIfAny(ctx, &t)
}

func (p *restoredRecords) writeAudit(ctx context.Context, keys []string) error {
	return p.putAbsent(ctx, keys, func(t *store.Txn, key string) {
		t.Put(key, p.entries[key])
		t.IndexAudit(tenancy.TenantNumber(p.entries[key].GetEntry().GetTenantNumber()), strings.TrimPrefix(key, store.AuditPrefix))
	})
}

func (p *restoredRecords) writeRoles(ctx context.Context, keys []string) error {
	return p.putAbsent(ctx, keys, func(t *store.Txn, key string) { t.Replace(key, 0, p.roles[key]) })
}

// writeRemoved skips the tenants that were restored, because they were deleted or resumed during the backup.
func (p *restoredRecords) writeRemoved(ctx context.Context, numbers []tenancy.TenantNumber) error {
	live, err := store.ReadEach[emptypb.Empty](ctx, p.store, numbers, store.TenantNumberKey)
	if err != nil {
		return err
	}
	known, err := store.ReadEach[emptypb.Empty](ctx, p.store, numbers, store.RemovedTenantKey)
	if err != nil {
		return err
	}
	var t store.Txn
	for i, number := range numbers {
		if !live[i].Exists() && !known[i].Exists() {
			t.Expect(store.TenantNumberKey(number), 0)
			usage.PutRemoved(&t, number, p.removed[number])
		}
	}
	return p.store.CommitIfAny(ctx, &t)
}

func (p *restoredRecords) writeUsage(ctx context.Context, keys []string) error {
	var due []tenancy.TenantNumber
	for _, key := range keys {
		if number := p.usage[key].due; number != 0 && !slices.Contains(due, number) {
			due = append(due, number)
		}
	}
	live, err := store.ReadEach[emptypb.Empty](ctx, p.store, due, store.TenantNumberKey)
	if err != nil {
		return err
	}
	var t store.Txn
	for _, key := range keys {
		if i := slices.Index(due, p.usage[key].due); i < 0 || !live[i].Exists() {
			t.Write(&flotillav1.PutRequest{Key: []byte(key), Value: p.usage[key].value})
		}
	}
	return p.store.CommitLedger(ctx, &t)
}

// writeKeyUses skips the API keys that were not restored, or that have been used since.
func (p *restoredRecords) writeKeyUses(ctx context.Context, ids []string) error {
	keys, err := store.ReadEach[emptypb.Empty](ctx, p.store, ids, store.APIKeyKey)
	if err != nil {
		return err
	}
	known, err := p.credentials.KeyUses(ctx, ids)
	if err != nil {
		return err
	}
	var t store.Txn
	for i, id := range ids {
		if keys[i].Exists() && known[i].Before(rules.TimeOf(p.keyUses[id].GetTimeMs())) {
			t.Put(string(tenants.KeyUseKey(id)), p.keyUses[id])
		}
	}
	return p.store.CommitLedger(ctx, &t)
}

package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// ErrConflict means that a record changed between a read and the commit. Nothing was written.
var ErrConflict = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.ResourceExhausted,
	Message:    "the change conflicts with a concurrent catalog update",
	Advice:     "nothing was applied, retry with backoff",
	RetryAfter: 100 * time.Millisecond,
}

// Txn is a catalog transaction. It commits only if all expected revisions match.
type Txn struct {
	Request flotillav1.TxnRequest
	Keys    []string
	// Changed lists the tenants and namespaces that the next incremental backup must include.
	Changed []string
	Err     error // the first encoding error
	// Revision is set by a successful commit.
	Revision uint64
}

// Expect makes the commit conditional on a record's revision. 0 means that the record must not exist.
func (t *Txn) Expect(key string, revision uint64) {
	t.Request.Compare = append(t.Request.Compare, &flotillav1.Compare{
		Subject:  &flotillav1.Compare_Key{Key: []byte(key)},
		Relation: flotillav1.Compare_RELATION_EQUAL,
		Target:   &flotillav1.Compare_ModRevision{ModRevision: revision},
	})
}

// FirstEpoch is the epoch of a new namespace.
const FirstEpoch = 1

// Put writes a record; nil writes an empty one. A tenant, or a new namespace, is added to the index.
func (t *Txn) Put(key string, message proto.Message) {
	t.PutUnindexed(key, message)
	if r, ok := message.(*internalv1.NamespaceRecord); !ok || r.GetEpoch() == FirstEpoch {
		t.Index(key, message)
	}
}

// PutUnindexed is Put without the index entry.
func (t *Txn) PutUnindexed(key string, message proto.Message) {
	var value []byte
	if message != nil {
		var err error
		if value, err = proto.Marshal(message); err != nil && t.Err == nil {
			t.Err = fmt.Errorf("encode a catalog record: %w", err)
		}
	}
	t.Write(&flotillav1.PutRequest{Key: []byte(key), Value: value})
	t.outdate(changedName(key, message))
}

func (t *Txn) outdate(name string) {
	if name != "" {
		t.Changed = append(t.Changed, name)
	}
}

// Write adds a raw put, which is neither indexed nor listed for backups.
func (t *Txn) Write(request *flotillav1.PutRequest) {
	t.Keys = append(t.Keys, string(request.GetKey()))
	t.Request.Success = append(t.Request.Success, PutOp(request))
}

// Replace writes a record on the condition that it still has the given revision.
func (t *Txn) Replace(key string, revision uint64, message proto.Message) {
	t.Expect(key, revision)
	t.Put(key, message)
}

// Remove deletes a record.
func (t *Txn) Remove(key string) {
	t.outdate(changedName(key, nil))
	t.Keys = append(t.Keys, key)
	t.Request.Success = append(t.Request.Success, DeleteOp([]byte(key)))
}

// RemoveAt deletes a record on the condition that it still has the given revision.
func (t *Txn) RemoveAt(key string, revision uint64) {
	t.Expect(key, revision)
	t.Remove(key)
}

// PutOp wraps a put as an operation of a transaction.
func PutOp(request *flotillav1.PutRequest) *flotillav1.TxnOperation {
	return &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: request}}
}

// DeleteOp returns an operation that deletes a key.
func DeleteOp(key []byte) *flotillav1.TxnOperation {
	request := &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: key}}
	return &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: request}}
}

// CommitIfAny is Commit, unless the transaction writes nothing.
func (st *Store) CommitIfAny(ctx context.Context, t *Txn) error {
	if len(t.Keys) == 0 {
		return nil
	}
	return st.Commit(ctx, t)
}

// CommitOne writes a single record, or returns ErrConflict if it no longer has the given revision.
func (st *Store) CommitOne(ctx context.Context, key string, revision uint64, message proto.Message) error {
	var t Txn
	t.Replace(key, revision, message)
	return st.Commit(ctx, &t)
}

// Commit applies a transaction, or returns ErrConflict and changes nothing. It invalidates this node's cache
// before returning.
func (st *Store) Commit(ctx context.Context, t *Txn) error {
	if t.Err != nil {
		return t.Err
	}
	for {
		mark := *st.mark.Load()
		err := st.commitUnder(ctx, t, mark)
		if !errors.Is(err, ErrConflict) || len(t.Changed) == 0 {
			return err
		}
		if other, failed := st.readMark(ctx, mark); !other { // retry only if a backup has set a new mark
			return cmp.Or(failed, err)
		}
	}
}

func (st *Store) commitUnder(ctx context.Context, t *Txn, mark knownMark) error {
	request := t.listed(mark)
	// The request ID lets the host retry safely after an unknown outcome.
	request.RequestId = rand.Text()
	response, err := st.Propose(ctx, &internalv1.Command{Operation: &internalv1.Command_Txn{Txn: request}})
	txn, ok := response.(*flotillav1.TxnResponse)
	if err != nil || !ok {
		st.Cache.markStale(t.Keys)
		return cmp.Or(err, error(ErrConflict))
	}
	st.Cache.wrote(t.Keys, txn.GetRevision())
	if !txn.GetSucceeded() {
		return ErrConflict
	}
	t.Revision = txn.GetRevision()
	return nil
}

// Propose applies a command to the system namespace.
func (st *Store) Propose(ctx context.Context, command *internalv1.Command) (proto.Message, error) {
	return st.ProposeIn(ctx, tenancy.SystemNamespace, command)
}

// ProposeIn applies a command to a namespace of the platform.
func (st *Store) ProposeIn(ctx context.Context, ns tenancy.NamespaceID, command *internalv1.Command) (proto.Message, error) {
	command.NamespaceId, command.Epoch = uint64(ns), systemEpoch
	response, err := st.host.Propose(ctx, shards.SystemShard, tenancy.SystemTenant, command)
	if err != nil {
		return nil, fmt.Errorf("change the catalog: %w", err)
	}
	return response, nil
}

// ChangeOne edits one record, and retries on conflicts. how reports whether it has changed the record.
func ChangeOne[R any, M Pointer[R]](ctx context.Context, st *Store, key string, how func(Record[M]) (changed bool, err error)) error {
	return RetryConflicts(ctx, func() error {
		r, err := Read(ctx, st, key, M(new(R)))
		if err != nil {
			return err
		}
		if changed, err := how(r); err != nil || !changed {
			return err
		}
		return st.CommitOne(ctx, key, r.Revision, r.Message)
	})
}

// The maximum number of attempts, and the cap of the exponential backoff between them.
const (
	conflictsMax     = 16
	conflictPauseMax = 100 * time.Millisecond
)

// RetryConflicts repeats attempt while it returns ErrConflict, up to conflictsMax times.
func RetryConflicts(ctx context.Context, attempt func() error) error {
	var err error
	backoff := pacing.Backoff{First: time.Millisecond, Max: conflictPauseMax}
	for n := range conflictsMax {
		if err = attempt(); !errors.Is(err, ErrConflict) {
			return err
		}
		if !pacing.Sleep(ctx, pacing.FullJitter(backoff.Delay(n))) {
			break
		}
	}
	return err
}

// changedName returns the TENANT or TENANT/NAMESPACE whose backup includes a record, or "".
func changedName(key string, message proto.Message) string {
	switch kind, name, _ := strings.Cut(key, "/"); kind + "/" {
	case TenantsPrefix, IssuersPrefix, NamespacesPrefix:
		return name
	case TenantKeysPrefix:
		tenant, _, _ := strings.Cut(name, "/")
		return tenant
	}
	if apiKey, ok := message.(*internalv1.APIKeyRecord); ok {
		return apiKey.GetTenant()
	}
	return ""
}

// knownMark is the newest mark that a node has read, and the revision of its record.
type knownMark struct{ number, revision uint64 }

// listed returns the transaction, extended to list its changes under a backup mark (K2 in placement/catalog/backups/backup_mark.go).
func (t *Txn) listed(mark knownMark) *flotillav1.TxnRequest {
	all := Txn{Request: flotillav1.TxnRequest{Compare: slices.Clip(t.Request.GetCompare()), Success: slices.Clip(t.Request.GetSuccess())}}
	if len(t.Changed) > 0 {
		all.Expect(MarksKey, mark.revision)
	}
	if mark.number != 0 {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(t.Changed))) {
			all.Put(ChangedKey(mark.number, name), nil)
		}
	}
	return &all.Request
}

// readMark reloads the newest mark, and reports whether it differs from known.
func (st *Store) readMark(ctx context.Context, known knownMark) (other bool, err error) {
	r, err := Read(ctx, st, MarksKey, &internalv1.MarksRecord{})
	if err != nil {
		return false, err
	}
	st.mark.Store(&knownMark{r.Message.GetNumber(), r.Revision})
	return r.Revision != known.revision, nil
}

// Index writes the entry that maps the number of a namespace or tenant to its name.
func (t *Txn) Index(key string, message proto.Message) {
	switch r := message.(type) {
	case *internalv1.NamespaceRecord:
		t.Put(NumberKey(tenancy.NamespaceID(r.GetId())), &internalv1.IndexRecord{Name: strings.TrimPrefix(key, NamespacesPrefix)})
	case *internalv1.TenantRecord:
		if r.GetNumber() != 0 {
			t.Put(TenantNumberKey(tenancy.TenantNumber(r.GetNumber())), &internalv1.IndexRecord{Name: strings.TrimPrefix(key, TenantsPrefix)})
		}
	}
}

// IndexAudit adds an entry to a tenant's index, unless the number is 0.
func (t *Txn) IndexAudit(tenant tenancy.TenantNumber, id string) {
	if tenant != 0 {
		t.Put(TenantAuditPrefix(tenant)+id, nil)
	}
}

// CommitLedger applies a transaction to the ledger, or returns ErrConflict and changes nothing.
func (st *Store) CommitLedger(ctx context.Context, t *Txn) error {
	if t.Err != nil || len(t.Request.GetSuccess()) == 0 {
		return t.Err
	}
	t.Request.RequestId = rand.Text() // lets the host retry
	command := &internalv1.Command{Operation: &internalv1.Command_Txn{Txn: &t.Request}}
	txn, err := ResponseAs[*flotillav1.TxnResponse](st.ProposeIn(ctx, tenancy.LedgerNamespace, command))
	if err == nil && !txn.GetSucceeded() {
		return ErrConflict
	}
	return err
}

package backups

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// To restore a revision between two backups, the restored keys are aligned to that revision by ordinary writes,
// before the namespace gets its name. The values come from the namespace's own history, or from a second restore
// of a later backup.

const (
	// alignTime is the approximate time limit of one call.
	alignTime = time.Second
	// alignedKeysMax is the page size for reading each side.
	alignedKeysMax = 2000
	// alignedAtOnce and alignedBytes bound a transaction.
	alignedAtOnce = 100
	alignedBytes  = 512 << 10
)

// AlignRestore sets the keys of a complete restore to their values in source at a revision. It returns the key to
// continue from, or nil at the end. With rewrite, it also writes keys that already match.
func (c *Restorer) AlignRestore(
	ctx context.Context, id, source tenancy.NamespaceID, revision uint64, from []byte, rewrite bool,
) (to []byte, keys uint64, err error) {
	var at [2]namespaces.Route
	for i, of := range []tenancy.NamespaceID{id, source} {
		r, err := c.readRestore(ctx, of)
		if err != nil {
			return nil, 0, err
		}
		if err := c.extendRestore(ctx, of, r); err != nil && !errors.Is(err, store.ErrConflict) {
			return nil, 0, err
		}
		at[i] = restoredAt(of, r.Message)
	}
	if err := c.renewLeases(ctx, at[0]); err != nil {
		return nil, 0, err
	}
	state, err := c.client.StateOf(ctx, at[0].Shard, id)
	if err != nil {
		return nil, 0, err
	}
	a := aligner{Restorer: c, at: at[0], historySeconds: state.GetHistorySeconds(), leases: make(map[int64]bool), rewrite: rewrite}
	for began := time.Now(); ; from = to {
		var done uint64
		if to, done, err = a.page(ctx, at[1], revision, from); err != nil {
			return nil, 0, err
		}
		if keys += done; len(to) == 0 || time.Since(began) > alignTime {
			return to, keys, a.commit(ctx)
		}
	}
}

// renewLeases keeps leases from expiring before their holders can reach the namespace.
func (c *Restorer) renewLeases(ctx context.Context, at namespaces.Route) error {
	// The list omits the leases of keys with a TTL, which keep their deadlines.
	list, err := store.ResponseAs[*internalv1.LeaseTTLsResponse](c.client.QueryShard(ctx, at.Shard, at.Namespace, &internalv1.LeaseTTLsRequest{}))
	if err != nil {
		return fmt.Errorf("list the leases of namespace %d: %w", at.Namespace, err)
	}
	for ids := range slices.Chunk(list.GetIds(), machine.KeepAliveIDsMax) {
		if _, err := c.client.ProposeAt(ctx, at, &internalv1.Command{
			Operation: &internalv1.Command_KeepAlive{KeepAlive: &flotillav1.KeepAliveRequest{Ids: ids}},
		}); err != nil {
			return fmt.Errorf("renew the leases of namespace %d: %w", at.Namespace, err)
		}
	}
	return nil
}

// page aligns the next page of keys.
func (a *aligner) page(ctx context.Context, source namespaces.Route, revision uint64, from []byte) (to []byte, keys uint64, err error) {
	is, err := a.keysFrom(ctx, a.at, 0, from)
	if err != nil {
		return nil, 0, err
	}
	was, err := a.keysFrom(ctx, source, revision, from)
	if err != nil {
		return nil, 0, err
	}
	to = earlier(is.GetNextKey(), was.GetNextKey())
	before, wanted := until(is.GetKvs(), to), until(was.GetKvs(), to)
	keys = uint64(len(wanted))
	expiries, err := a.expiriesOf(ctx, source, revision, wanted)
	if err != nil {
		return nil, 0, err
	}
	for len(before)+len(wanted) > 0 {
		var old, kv *flotillav1.KeyValue
		var order int
		switch {
		case len(before) == 0:
			order = 1
		case len(wanted) == 0:
			order = -1
		default:
			order = bytes.Compare(before[0].GetKey(), wanted[0].GetKey())
		}
		if order <= 0 {
			old, before = before[0], before[1:]
		}
		if order >= 0 {
			kv, wanted = wanted[0], wanted[1:]
		}
		if err := a.align(ctx, old, kv, expiries[string(kv.GetKey())]); err != nil {
			return nil, 0, err
		}
	}
	return to, keys, nil
}

// earlier returns the lower of two cursors, where nil means the end.
func earlier(a, b []byte) []byte {
	if a == nil || b != nil && bytes.Compare(b, a) < 0 {
		return b
	}
	return a
}

// until returns the keys before end, or all keys if end is nil.
func until(kvs []*flotillav1.KeyValue, end []byte) []*flotillav1.KeyValue {
	for i, kv := range kvs {
		if end != nil && bytes.Compare(kv.GetKey(), end) >= 0 {
			return kvs[:i]
		}
	}
	return kvs
}

func (c *Restorer) keysFrom(ctx context.Context, at namespaces.Route, revision uint64, from []byte) (*flotillav1.RangeResponse, error) {
	page, err := store.ResponseAs[*flotillav1.RangeResponse](c.client.QueryShard(ctx, at.Shard, at.Namespace, &flotillav1.RangeRequest{
		Keys: &flotillav1.KeyRange{Start: from}, Revision: revision, Limit: alignedKeysMax,
	}))
	if err != nil {
		return nil, fmt.Errorf("read the keys of namespace %d: %w", at.Namespace, err)
	}
	return page, nil
}

// aligner batches the writes of AlignRestore.
type aligner struct {
	*Restorer
	at             namespaces.Route
	historySeconds uint64
	rewrite        bool
	leases         map[int64]bool // caches whether each lease exists
	writes         []*flotillav1.TxnOperation
	expiries       []*internalv1.KeyExpiry
	bytes          int
}

// align queues the write that turns old into kv. nil means that the key is absent. expiry is set if kv has a TTL.
func (a *aligner) align(ctx context.Context, old, kv *flotillav1.KeyValue, expiry *internalv1.KeyExpiry) error {
	if kv.GetLease() != 0 && expiry == nil {
		there, err := a.hasLease(ctx, kv.GetLease())
		if err != nil {
			return err
		}
		if !there {
			kv = nil
		}
	}
	var op *flotillav1.TxnOperation
	switch {
	case kv == nil && old == nil:
		return nil
	case kv == nil:
		op = store.DeleteOp(old.GetKey())
	case expiry != nil && (a.rewrite || old.GetModRevision() != kv.GetModRevision()):
		op = store.PutOp(&flotillav1.PutRequest{Key: kv.GetKey(), Value: kv.GetValue(), Ttl: &durationpb.Duration{Seconds: int64(expiry.GetTtlSeconds())}})
		a.expiries = append(a.expiries, expiry)
	case !a.rewrite && old != nil && bytes.Equal(old.GetValue(), kv.GetValue()) && old.GetLease() == kv.GetLease():
		return nil
	default:
		op = store.PutOp(&flotillav1.PutRequest{Key: kv.GetKey(), Value: kv.GetValue(), Lease: kv.GetLease()})
	}
	a.writes = append(a.writes, op)
	a.bytes += proto.Size(op)
	if len(a.writes) < alignedAtOnce && a.bytes < alignedBytes {
		return nil
	}
	return a.commit(ctx)
}

func (a *aligner) hasLease(ctx context.Context, id int64) (bool, error) {
	if there, known := a.leases[id]; known {
		return there, nil
	}
	_, err := a.client.QueryShard(ctx, a.at.Shard, a.at.Namespace, &flotillav1.GetLeaseRequest{Id: id})
	if err != nil && !errors.Is(err, mvcc.ErrLeaseNotFound) {
		return false, fmt.Errorf("look for a lease of namespace %d: %w", a.at.Namespace, err)
	}
	a.leases[id] = err == nil
	return err == nil, nil
}

func (a *aligner) commit(ctx context.Context) error {
	if len(a.writes) == 0 {
		return nil
	}
	_, err := a.client.ProposeAt(ctx, a.at, &internalv1.Command{
		HistorySeconds: a.historySeconds, Expiries: a.expiries,
		// The request ID lets the host retry after an unknown outcome.
		Operation: &internalv1.Command_Txn{Txn: &flotillav1.TxnRequest{RequestId: rand.Text(), Success: a.writes}},
	})
	if err != nil {
		return fmt.Errorf("rewind the keys of namespace %d: %w", a.at.Namespace, err)
	}
	a.writes, a.expiries, a.bytes = nil, nil, 0
	return nil
}

package usage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// totalledEntriesMax limits the ledger entries for one part of a page. The current tenant is always finished.
	totalledEntriesMax = 100_000
	// totalledNamespacesMax limits the namespaces in one shard query.
	totalledNamespacesMax = 1000
)

var (
	errEnoughRows     = errors.New("row limit reached")
	errMovedMeanwhile = &refusal.Error{
		Reason: flotillav1.Reason_REASON_SHARD_MOVING, Code: codes.Unavailable,
		Message: "a namespace was moved or deleted while usage was being calculated", Advice: "try again",
	}
)

// totals sums the usage of tenants in the hours from first to last.
//
// A namespace's storage usage is on its shard until the purge, and in the ledger from just before the purge.
// Namespaces are listed at a revision from before the ledger is read, so none is missed or counted twice.
type totals struct {
	*Ledger
	first, last uint64
	// revision is the revision for listing namespaces. purges has the purges that were pending at that revision.
	revision uint64
	purges   map[tenancy.TenantRef][]namespaces.Purge
}

func (c *Ledger) beginTotals(ctx context.Context, first, last uint64) (*totals, error) {
	before, err := c.store.Get(ctx, store.ClusterKey)
	if err != nil {
		return nil, fmt.Errorf("read the catalog's revision: %w", err)
	}
	return &totals{Ledger: c, first: first, last: last, revision: before.GetRevision(), purges: make(map[tenancy.TenantRef][]namespaces.Purge)}, nil
}

// listPurges loads the purges of the tenants numbered in (after, until]. Call it before sumUp.
func (t *totals) listPurges(ctx context.Context, after, until tenancy.TenantNumber) error {
	if until <= after {
		return nil
	}
	return namespaces.EachPurge(ctx, t.store, store.Span{Prefix: store.PurgesPrefix, Revision: t.revision}, func(p namespaces.Purge) {
		if !p.Restored && p.Tenant.Number > after && p.Tenant.Number <= until {
			t.purges[p.Tenant] = append(t.purges[p.Tenant], p)
		}
	})
}

// sumUp computes the totals for a prefix of list, at least one tenant, and returns that prefix.
func (t *totals) sumUp(ctx context.Context, list []Billed) ([]Billed, error) {
	err := inParts(list, func(part []Billed) error {
		return (&partTotals{totals: t, of: part, deleted: make(map[tenancy.NamespaceID]uint64), dropped: make(map[tenancy.NamespaceID]int)}).run(ctx)
	})
	if err != nil {
		return nil, err
	}
	if end := slices.IndexFunc(list, func(b Billed) bool { return b.Total == nil }); end >= 0 {
		return list[:end], nil
	}
	return list, nil
}

// partTotals sums up a part of the tenants.
type partTotals struct {
	*totals
	of []Billed
	// deleted has the storage usage of deleted namespaces that was found in the ledger.
	deleted map[tenancy.NamespaceID]uint64
	// dropped maps deleted namespaces that were found neither in the ledger nor on their shard to their tenant's
	// index.
	dropped map[tenancy.NamespaceID]int
}

func (t *partTotals) run(ctx context.Context) error {
	if err := t.addLedger(ctx); err != nil {
		return err
	}
	byShard, err := t.namespaces(ctx)
	if err != nil {
		return err
	}
	for shard, all := range byShard {
		slices.SortFunc(all, func(a, b billedNamespace) int { return cmp.Compare(a.id, b.id) }) // in disk order
		for part := range slices.Chunk(all, totalledNamespacesMax) {
			if err := t.addStored(ctx, shard, part); err != nil {
				return err
			}
		}
	}
	return t.addDropped(ctx)
}

// billedNamespace is a namespace with the index of its tenant.
type billedNamespace struct {
	id      tenancy.NamespaceID
	owner   int
	deleted bool
}

// eachUsed visits the tenants' ledger rows in order, and returns the tenants that remain after the row limit.
// deleted is the namespace whose storage a row records, or 0.
func (t *partTotals) eachUsed(ctx context.Context, owners []int, visit func(owner int, deleted tenancy.NamespaceID, used *flotillav1.Usage)) (left []int, err error) {
	sources := make([]tenants.UsageSource, len(owners))
	for i, owner := range owners {
		sources[i] = t.of[owner].source
	}
	read, err := t.eachUsage(ctx, sources, t.first, t.last, func(i int, deleted tenancy.NamespaceID, start, end uint64, used *flotillav1.Usage) {
		used.StoredByteSeconds *= end - start // nothing else spans hours
		visit(owners[i], deleted, used)
	})
	return owners[read:], err
}

// addLedger initializes the totals from the ledger, and drops the tenants beyond the row limit.
func (t *partTotals) addLedger(ctx context.Context) error {
	all := make([]int, len(t.of))
	for i := range all {
		all[i], t.of[i].Total = i, &flotillav1.Usage{}
	}
	left, err := t.eachUsed(ctx, all, func(owner int, deleted tenancy.NamespaceID, used *flotillav1.Usage) {
		t.of[owner].Entries++
		if Add(t.of[owner].Total, used); deleted != 0 {
			t.deleted[deleted] += used.GetStoredByteSeconds()
		}
	})
	for _, owner := range left {
		t.of[owner].Total = nil
	}
	t.of = t.of[:len(all)-len(left)]
	return err
}

// addDropped reads the ledger again for namespaces that were purged before their shard was queried.
func (t *partTotals) addDropped(ctx context.Context) (err error) {
	for left := slices.Compact(slices.Sorted(maps.Values(t.dropped))); len(left) > 0 && err == nil; {
		left, err = t.eachUsed(ctx, left, func(owner int, deleted tenancy.NamespaceID, used *flotillav1.Usage) {
			if _, ok := t.dropped[deleted]; ok {
				Add(t.of[owner].Total, used)
			}
		})
	}
	return err
}

// namespaces lists the tenants' namespaces by shard, including deleted namespaces that still have data.
func (t *partTotals) namespaces(ctx context.Context) (map[shards.ShardID][]billedNamespace, error) {
	byShard := make(map[shards.ShardID][]billedNamespace)
	add := func(owner int, r *internalv1.NamespaceRecord) {
		shard := shards.ShardID(r.GetShardId())
		byShard[shard] = append(byShard[shard], billedNamespace{tenancy.NamespaceID(r.GetId()), owner, false})
	}
	var single, others []int
	for owner, b := range t.of {
		for _, p := range t.purges[b.source.Tenant] {
			shard := cmp.Or(p.Then, p.Shard)
			byShard[shard] = append(byShard[shard], billedNamespace{p.Namespace, owner, true})
		}
		if b.namespaces == 1 {
			single = append(single, owner)
		} else if b.namespaces > 1 {
			others = append(others, owner)
		}
	}
	// Most tenants have only the default namespace. A get is much cheaper than a range read, which cannot use
	// Bloom filters.
	defaults, err := store.ReadEachAt[internalv1.NamespaceRecord](ctx, t.store, t.revision, single, func(owner int) string {
		return store.NamespaceKey(t.of[owner].Tenant.ID, tenancy.DefaultNamespace)
	})
	if err != nil {
		return nil, err
	}
	for i, r := range defaults {
		if r.Exists() {
			add(single[i], r.Message)
		} else {
			others = append(others, single[i])
		}
	}
	spans := make([]store.Span, len(others))
	for i, owner := range others {
		spans[i] = store.Span{Prefix: store.NamespacePrefix(t.of[owner].Tenant.ID), Revision: t.revision}
	}
	var r internalv1.NamespaceRecord
	return byShard, t.store.ListEach(ctx, tenancy.SystemNamespace, spans, func(i int, _ string, kv *flotillav1.KeyValue) error {
		_, err := store.Decode("namespaces", kv.GetValue(), &r)
		add(others[i], &r)
		return err
	})
}

// addStored adds the storage usage of namespaces on one shard.
func (t *partTotals) addStored(ctx context.Context, shard shards.ShardID, list []billedNamespace) error {
	req := &internalv1.StoredTotalsRequest{StartHour: t.first, EndHour: t.last + 1, NowMs: t.clock.NowMS()}
	for _, one := range list {
		req.NamespaceIds = append(req.NamespaceIds, uint64(one.id))
	}
	stored, err := store.ResponseAs[*internalv1.StoredTotalsResponse](t.client.QueryShard(ctx, shard, 0, req))
	if err != nil {
		return fmt.Errorf("read the storage usage of shard %d: %w", shard, err)
	}
	for i, byteSeconds := range stored.GetByteSeconds() {
		one := list[i]
		switch inLedger, known := t.deleted[one.id]; {
		case !slices.Contains(stored.GetGone(), uint64(one.id)):
			t.of[one.owner].Total.StoredByteSeconds += byteSeconds - inLedger
		case known:
		case one.deleted:
			t.dropped[one.id] = one.owner
		default:
			return errMovedMeanwhile
		}
	}
	return nil
}

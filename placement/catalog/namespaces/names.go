package namespaces

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Name is the name of a namespace, which shards know only by its number.
type Name struct {
	ID tenancy.NamespaceID
	// Name is TENANT/NAMESPACE.
	Name    string
	Created time.Time
}

// NamesOnShard lists the namespaces that an old replica of a shard may hold: those that are on the
// shard, and those that may have moved. It scans all namespaces.
func (c *Table) NamesOnShard(ctx context.Context, shard shards.ShardID) (names []Name, err error) {
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacesPrefix}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		names = appendIfOnShard(names, shard, name, r.Message)
		return nil
	})
	return names, err
}

// samplePagesMax limits the pages of namespaces that SampleNames reads.
const samplePagesMax = 10

// SampleNames returns up to perShard namespaces of each shard, as TENANT/NAMESPACE. It needs no quorum, so the result may be stale.
// complete is false if it did not read all namespaces, because there are too many or a read failed.
func (c *Table) SampleNames(ctx context.Context, perShard int) (byShard map[uint64][]string, complete bool) {
	byShard = make(map[uint64][]string)
	request := &flotillav1.RangeRequest{Keys: store.Span{Prefix: store.NamespacesPrefix}.Keys(), Limit: store.PageMax}
	for range samplePagesMax {
		page, err := store.QueryAs[*flotillav1.RangeResponse](ctx, c.store, shards.Serializable, tenancy.SystemNamespace, request)
		if err != nil {
			return byShard, false
		}
		for _, kv := range page.GetKvs() {
			r, err := store.Decode(store.KindOf(store.NamespacesPrefix), kv.GetValue(), &internalv1.NamespaceRecord{})
			if shard := r.GetShardId(); err == nil && len(byShard[shard]) < perShard {
				byShard[shard] = append(byShard[shard], string(kv.GetKey()[len(store.NamespacesPrefix):]))
			}
		}
		if !page.GetMore() {
			return byShard, true
		}
		request.Keys.Start = page.GetNextKey()
	}
	return byShard, false
}

// StoredNamesOnShard is NamesOnShard for a catalog that is not running. system reads its system namespace.
func StoredNamesOnShard(system mvcc.Reader, shard shards.ShardID) (names []Name, err error) {
	end := []byte(store.NamespacesPrefix)
	end[len(end)-1]++
	it := system.Versions([]byte(store.NamespacesPrefix), end, math.MaxInt64, false)
	defer func() {
		if err = errors.Join(err, it.Close()); err != nil {
			names, err = nil, fmt.Errorf("list the namespaces of a stored catalog: %w", err)
		}
	}()
	for it.Next() {
		stored, err := it.Value()
		if err != nil {
			return nil, err
		}
		version, err := mvcc.DecodeVersion(stored)
		if err != nil {
			return nil, err
		}
		if version.Tombstone {
			continue
		}
		r, err := store.Decode(store.KindOf(store.NamespacesPrefix), version.Value, &internalv1.NamespaceRecord{})
		if err != nil {
			return nil, err
		}
		names = appendIfOnShard(names, shard, string(it.Key()[len(store.NamespacesPrefix):]), r)
	}
	return names, nil
}

func appendIfOnShard(names []Name, shard shards.ShardID, name string, r *internalv1.NamespaceRecord) []Name {
	if shards.ShardID(r.GetShardId()) != shard && r.GetEpoch() <= store.FirstEpoch { // every move raises the epoch
		return names
	}
	return append(names, Name{ID: tenancy.NamespaceID(r.GetId()), Name: name, Created: time.UnixMilli(int64(r.GetCreateTimeMs())).UTC()})
}

// NamesOf maps namespace numbers to TENANT/NAMESPACE, omitting unknown numbers. A deleted namespace keeps its name
// until it is purged.
func (c *Table) NamesOf(ctx context.Context, ids []tenancy.NamespaceID) (map[tenancy.NamespaceID]string, error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	if !cluster.GetNamespacesIndexed() {
		return c.searchNames(ctx, ids)
	}
	records, err := store.ReadEach[internalv1.IndexRecord](ctx, c.store, ids, store.NumberKey)
	if err != nil {
		return nil, err
	}
	names := make(map[tenancy.NamespaceID]string, len(ids))
	for i, id := range ids {
		if records[i].Exists() {
			names[id] = records[i].Message.GetName()
		}
	}
	return names, nil
}

// FindNamespace finds the name of a namespace by its number, or returns tenancy.ErrNamespaceNotFound.
func (c *Table) FindNamespace(ctx context.Context, id tenancy.NamespaceID) (tenant tenancy.TenantID, name string, err error) {
	tenant, name, _, err = c.findNamespace(ctx, id)
	return tenant, name, err
}

// findNamespace is FindNamespace, and also returns the namespace's record.
func (c *Table) findNamespace(ctx context.Context, id tenancy.NamespaceID) (tenancy.TenantID, string, *internalv1.NamespaceRecord, error) {
	names, err := c.NamesOf(ctx, []tenancy.NamespaceID{id})
	if err != nil {
		return "", "", nil, fmt.Errorf("find namespace %d: %w", id, err)
	}
	r, err := store.Read(ctx, c.store, store.NamespacesPrefix+names[id], &internalv1.NamespaceRecord{})
	if err != nil {
		return "", "", nil, err
	}
	if !r.Exists() || r.Message.GetId() != uint64(id) {
		return "", "", nil, tenancy.ErrNamespaceNotFound
	}
	owner, name, _ := strings.Cut(names[id], "/")
	return tenancy.TenantID(owner), name, r.Message, nil
}

// Stored is a namespace whose data is in this cluster.
type Stored struct {
	Tenant tenancy.TenantID
	Name   string
	ID     tenancy.NamespaceID
	Asleep bool
}

// StoredNamespaces returns a page of the namespaces of all tenants. after and next have the form TENANT/NAMESPACE, and next is
// empty on the last page.
func (c *Table) StoredNamespaces(ctx context.Context, after string) (list []Stored, next string, err error) {
	more, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacesPrefix, After: after, Limit: store.PageMax}, func(key string, r store.Record[*internalv1.NamespaceRecord]) error {
		next = key
		if tenant, name, _ := strings.Cut(key, "/"); r.Message.GetElsewhere() == nil && !r.Message.GetLost() {
			list = append(list, Stored{tenancy.TenantID(tenant), name, tenancy.NamespaceID(r.Message.GetId()), r.Message.GetAsleep()})
		}
		return nil
	})
	if !more {
		next = ""
	}
	return list, next, err
}

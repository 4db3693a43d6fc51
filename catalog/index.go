package catalog

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// Shards know namespaces only by their numbers. The index has the name for each number: it is written with the namespace's record, and
// removed with its data. Earlier versions wrote none, so Index adds what is missing, once. Until then all names are searched.
// Tenants have such an index too, for bills.

const (
	// firstEpoch is the epoch of a namespace that is new.
	firstEpoch = 1
	// indexedMax is how many records one Index looks at.
	indexedMax = 500
)

// errNotIndexed refuses what needs the index of tenants.
var errNotIndexed = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	What: "the cluster is still indexing its tenants after an upgrade, which takes a few minutes for a million", Advice: "try again",
}

// index adds to a change that the record of a namespace or a tenant can be found by its number.
func (t *change) index(key string, message proto.Message) {
	switch r := message.(type) {
	case *internalv1.NamespaceRecord:
		t.put(numberKey(tenancy.NamespaceID(r.GetId())), &internalv1.IndexRecord{Name: strings.TrimPrefix(key, namespacesPrefix)})
	case *internalv1.TenantRecord:
		if r.GetNumber() != 0 {
			t.put(tenantNumberKey(tenancy.TenantNumber(r.GetNumber())), &internalv1.IndexRecord{Name: strings.TrimPrefix(key, tenantsPrefix)})
		}
	}
}

// Index adds some namespaces or tenants to the index, once every node keeps it. It reports whether there is more to do now.
func (c *Catalog) Index(ctx context.Context) (more bool, err error) {
	c.placing.Lock()
	defer c.placing.Unlock()
	err = retryConflicts(ctx, func() error {
		cluster, err := c.readCluster(ctx)
		switch is := cluster.message; {
		case err != nil, is.GetLevel() < machine.LevelPacks:
			return err
		case !is.GetNamespacesIndexed():
			more = true
			return c.indexSome(ctx, cluster, namespacesPrefix, &internalv1.NamespaceRecord{}, &is.NamespacesIndexed)
		case !is.GetTenantsIndexed() && is.GetTenantsNumbered():
			more = true
			return c.indexSome(ctx, cluster, tenantsPrefix, &internalv1.TenantRecord{}, &is.TenantsIndexed)
		}
		return nil
	})
	return more && err == nil, err
}

// indexSome indexes the next records under a prefix, and sets done in the cluster's record after the last one.
func (c *Catalog) indexSome(ctx context.Context, cluster record[*internalv1.ClusterRecord], prefix string, into proto.Message, done *bool) error {
	var t change
	part, last := span{prefix: prefix, limit: indexedMax}, ""
	if after, ok := strings.CutPrefix(c.indexed, prefix); ok {
		part.after = after
	}
	more, err := c.list(ctx, part, func(name string, kv *flotillav1.KeyValue) error {
		last = prefix + name
		_, err := decode(kindOf(prefix), kv.GetValue(), into)
		t.expect(last, kv.GetModRevision())
		t.index(last, into)
		return err
	})
	if err != nil {
		return err
	}
	if *done = !more; *done {
		t.replace(clusterKey, cluster.revision, cluster.message)
	}
	if err = c.commit(ctx, &t); err == nil {
		c.indexed = last
	}
	return err
}

// namesOf finds TENANT/NAMESPACE for those of some numbers that have one. A namespace that was deleted keeps it until its data is gone.
func (c *Catalog) namesOf(ctx context.Context, ids []tenancy.NamespaceID) (map[tenancy.NamespaceID]string, error) {
	cluster, err := c.levelled(ctx, 0)
	if err != nil {
		return nil, err
	}
	if !cluster.GetNamespacesIndexed() {
		return c.searchNames(ctx, ids)
	}
	records, err := readEach[internalv1.IndexRecord](ctx, c, ids, numberKey)
	if err != nil {
		return nil, err
	}
	names := make(map[tenancy.NamespaceID]string, len(ids))
	for i, id := range ids {
		if records[i].exists() {
			names[id] = records[i].message.GetName()
		}
	}
	return names, nil
}

// searchNames is namesOf without the index.
func (c *Catalog) searchNames(ctx context.Context, ids []tenancy.NamespaceID) (map[tenancy.NamespaceID]string, error) {
	names, wanted := make(map[tenancy.NamespaceID]string, len(ids)), make(map[tenancy.NamespaceID]bool, len(ids))
	for _, id := range ids {
		wanted[id] = true
	}
	_, err := listAs(ctx, c, span{prefix: namespacesPrefix}, func(name string, r record[*internalv1.NamespaceRecord]) error {
		if id := tenancy.NamespaceID(r.message.GetId()); wanted[id] {
			names[id] = name
		}
		return nil
	})
	return names, err
}

// FindNamespace finds the name of a namespace by its number, or returns tenancy.ErrNamespaceNotFound.
func (c *Catalog) FindNamespace(ctx context.Context, id tenancy.NamespaceID) (tenant tenancy.TenantID, name string, err error) {
	names, err := c.namesOf(ctx, []tenancy.NamespaceID{id})
	if err != nil {
		return "", "", fmt.Errorf("find namespace %d: %w", id, err)
	}
	r, err := read(ctx, c, namespacesPrefix+names[id], &internalv1.NamespaceRecord{})
	if err != nil {
		return "", "", err
	}
	if !r.exists() || r.message.GetId() != uint64(id) {
		return "", "", tenancy.ErrNamespaceNotFound
	}
	owner, name, _ := strings.Cut(names[id], "/")
	return tenancy.TenantID(owner), name, nil
}

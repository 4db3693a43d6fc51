package catalog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// NamespaceName is the name of a namespace, which shards know only by its number.
type NamespaceName struct {
	ID tenancy.NamespaceID
	// Name is TENANT/NAMESPACE.
	Name    string
	Created time.Time
}

// NamesOnShard lists the namespaces that an old replica of a shard may hold: those that are on the
// shard, and those that may have moved. It scans all namespaces.
func (c *Catalog) NamesOnShard(ctx context.Context, shard shards.ShardID) (names []NamespaceName, err error) {
	_, err = listAs(ctx, c, span{prefix: namespacesPrefix}, func(name string, r record[*internalv1.NamespaceRecord]) error {
		names = appendIfOnShard(names, shard, name, r.message)
		return nil
	})
	return names, err
}

// StoredNamesOnShard is NamesOnShard for a catalog that is not running. system reads its system namespace.
func StoredNamesOnShard(system mvcc.Reader, shard shards.ShardID) (names []NamespaceName, err error) {
	end := []byte(namespacesPrefix)
	end[len(end)-1]++
	it := system.Versions([]byte(namespacesPrefix), end, math.MaxInt64, false)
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
		r, err := decode(kindOf(namespacesPrefix), version.Value, &internalv1.NamespaceRecord{})
		if err != nil {
			return nil, err
		}
		names = appendIfOnShard(names, shard, string(it.Key()[len(namespacesPrefix):]), r)
	}
	return names, nil
}

func appendIfOnShard(names []NamespaceName, shard shards.ShardID, name string, r *internalv1.NamespaceRecord) []NamespaceName {
	if shards.ShardID(r.GetShardId()) != shard && r.GetEpoch() <= firstEpoch { // every move raises the epoch
		return names
	}
	return append(names, NamespaceName{ID: tenancy.NamespaceID(r.GetId()), Name: name, Created: time.UnixMilli(int64(r.GetCreateTimeMs())).UTC()})
}

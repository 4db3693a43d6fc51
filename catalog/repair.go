package catalog

import (
	"context"
	"errors"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// ErrRepairing says that another node is rebuilding its store.
var ErrRepairing = errors.New("another node is rebuilding its store")

// BeginRepair takes the cluster's lock for rebuilding a store, unless the node has it. It returns ErrRepairing if another node has it.
// The lock expires with the node's liveness lease.
func (c *Catalog) BeginRepair(ctx context.Context, node string) error {
	return retryConflicts(ctx, func() error {
		held, err := c.plainKey(ctx, repairKey)
		switch {
		case err != nil || string(held.GetValue()) == node:
			return err
		case held != nil:
			return ErrRepairing
		}
		live, err := c.plainKey(ctx, liveKey(node))
		if err != nil {
			return err
		}
		if live == nil {
			return errors.New("the node has no liveness lease yet")
		}
		var t change
		t.expect(repairKey, 0)
		t.write(&flotillav1.PutRequest{Key: []byte(repairKey), Value: []byte(node), Lease: live.GetLease()})
		return c.commit(ctx, &t)
	})
}

// EndRepair releases the lock of BeginRepair, if the node has it.
func (c *Catalog) EndRepair(ctx context.Context, node string) error {
	return retryConflicts(ctx, func() error {
		held, err := c.plainKey(ctx, repairKey)
		if err != nil || string(held.GetValue()) != node {
			return err
		}
		var t change
		t.expect(repairKey, held.GetModRevision())
		t.remove(repairKey)
		return c.commit(ctx, &t)
	})
}

// plainKey reads a key whose value is not a record. It returns nil if the key does not exist.
func (c *Catalog) plainKey(ctx context.Context, key string) (*flotillav1.KeyValue, error) {
	found, err := query[*flotillav1.GetResponse](ctx, c, &flotillav1.GetRequest{Key: []byte(key)})
	return found.GetKv(), err
}

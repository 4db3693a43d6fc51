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
		held, err := c.get(ctx, repairKey)
		switch {
		case err != nil || string(held.GetKv().GetValue()) == node:
			return err
		case held.GetKv() != nil:
			return ErrRepairing
		}
		live, err := c.get(ctx, liveKey(node))
		if err != nil {
			return err
		}
		if live.GetKv() == nil {
			return errors.New("the node has no liveness lease yet")
		}
		var t change
		t.expect(repairKey, 0)
		t.write(&flotillav1.PutRequest{Key: []byte(repairKey), Value: []byte(node), Lease: live.GetKv().GetLease()})
		return c.commit(ctx, &t)
	})
}

// EndRepair releases the lock of BeginRepair, if the node has it.
func (c *Catalog) EndRepair(ctx context.Context, node string) error {
	return retryConflicts(ctx, func() error {
		held, err := c.get(ctx, repairKey)
		if err != nil || string(held.GetKv().GetValue()) != node {
			return err
		}
		var t change
		t.removeAt(repairKey, held.GetKv().GetModRevision())
		return c.commit(ctx, &t)
	})
}

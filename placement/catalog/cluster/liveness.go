package cluster

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// leasesMax limits the leases of the system namespace. Each node has one, which can outlive it by a few seconds.
const leasesMax = 100_000

// ClonedError means that another process has joined with a node's identity, because its data directory was copied.
type ClonedError struct {
	// NodeID is the shared identity.
	NodeID string
	// BootID is the process that joined last.
	BootID string
}

func (e *ClonedError) Error() string {
	return fmt.Sprintf("another process joined as node %s: the data directory was copied; run one of the two, and give the other an empty directory", e.NodeID)
}

// GrantLiveLease grants a node's liveness lease. ttl must be whole seconds.
func (c *Topology) GrantLiveLease(ctx context.Context, ttl time.Duration) (lease int64, err error) {
	var b [8]byte
	rand.Read(b[:]) // it never fails
	lease = int64(binary.LittleEndian.Uint64(b[:])>>1 | 1)
	_, err = c.store.Propose(ctx, &internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
		Request:   &flotillav1.GrantLeaseRequest{RequestId: rand.Text(), Id: lease, Ttl: durationpb.New(ttl)},
		LeasesMax: leasesMax,
	}}})
	return lease, err
}

// KeepLive renews a liveness lease. kept is false if the lease has expired.
func (c *Topology) KeepLive(ctx context.Context, lease int64) (kept bool, err error) {
	response, err := c.store.Propose(ctx, &internalv1.Command{Operation: &internalv1.Command_KeepAlive{
		KeepAlive: &flotillav1.KeepAliveRequest{Ids: []int64{lease}},
	}})
	if err != nil {
		return false, err
	}
	renewed, ok := response.(*flotillav1.KeepAliveResponse)
	return ok && len(renewed.GetLeases()) == 1 && renewed.GetLeases()[0].GetTtl().AsDuration() > 0, nil
}

// EndLive revokes a liveness lease, which deletes the node's liveness key.
func (c *Topology) EndLive(ctx context.Context, lease int64) error {
	_, err := c.store.Propose(ctx, &internalv1.Command{Operation: &internalv1.Command_RevokeLease{
		RevokeLease: &flotillav1.RevokeLeaseRequest{RequestId: rand.Text(), Id: lease},
	}})
	return err
}

// ShowLive attaches a node's liveness key to its lease, if necessary. Only the process that joined last with the
// node's ID succeeds, and others get a *ClonedError. An unknown node gets ErrNodeNotFound.
func (c *Topology) ShowLive(ctx context.Context, node, boot string, lease int64) error {
	return store.RetryConflicts(ctx, func() error {
		r, err := store.Read(ctx, c.store, store.NodeKey(node), &internalv1.NodeRecord{})
		switch {
		case err != nil:
			return err
		case !r.Exists():
			return fmt.Errorf("node %s: %w", node, ErrNodeNotFound)
		case r.Message.GetBootId() != boot:
			return &ClonedError{NodeID: node, BootID: r.Message.GetBootId()}
		}
		live, err := c.store.Get(ctx, store.LiveKey(node))
		if err != nil {
			return fmt.Errorf("read node liveness from the catalog: %w", err)
		}
		if string(live.GetKv().GetValue()) == boot && live.GetKv().GetLease() == lease {
			return nil
		}
		var t store.Txn
		t.Expect(store.NodeKey(node), r.Revision)
		t.Write(&flotillav1.PutRequest{Key: []byte(store.LiveKey(node)), Value: []byte(boot), Lease: lease})
		return c.store.Commit(ctx, &t)
	})
}

// ErrRepairing means that another node is rebuilding its store.
var ErrRepairing = errors.New("another node is rebuilding its store")

// BeginRepair takes the cluster's lock for rebuilding a store, unless the node has it. It returns ErrRepairing if another node has it.
// The lock expires with the node's liveness lease.
func (c *Topology) BeginRepair(ctx context.Context, node string) error {
	return store.RetryConflicts(ctx, func() error {
		held, err := c.store.Get(ctx, store.RepairKey)
		switch {
		case err != nil || string(held.GetKv().GetValue()) == node:
			return err
		case held.GetKv() != nil:
			return ErrRepairing
		}
		live, err := c.store.Get(ctx, store.LiveKey(node))
		if err != nil {
			return err
		}
		if live.GetKv() == nil {
			return errors.New("the node has no liveness lease yet")
		}
		var t store.Txn
		t.Expect(store.RepairKey, 0)
		t.Write(&flotillav1.PutRequest{Key: []byte(store.RepairKey), Value: []byte(node), Lease: live.GetKv().GetLease()})
		return c.store.Commit(ctx, &t)
	})
}

// EndRepair releases the lock of BeginRepair, if the node has it.
func (c *Topology) EndRepair(ctx context.Context, node string) error {
	return store.RetryConflicts(ctx, func() error {
		held, err := c.store.Get(ctx, store.RepairKey)
		if err != nil || string(held.GetKv().GetValue()) != node {
			return err
		}
		var t store.Txn
		t.RemoveAt(store.RepairKey, held.GetKv().GetModRevision())
		return c.store.Commit(ctx, &t)
	})
}

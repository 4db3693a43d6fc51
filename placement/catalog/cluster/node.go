package cluster

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

var (
	// ErrNodeNotFound means that the cluster has no such node.
	ErrNodeNotFound = &refusal.Error{
		Reason: flotillav1.Reason_REASON_NODE_NOT_FOUND, Code: codes.NotFound,
		Message: "the cluster has no such node",
		Advice:  "list the nodes (`flotilla node list`)",
	}
	// ErrNodeRemoved means that the node was permanently removed.
	ErrNodeRemoved = &refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		Message: "the node was removed from the cluster",
	}
)

// Drain marks a node that is about to stop, so that it leads no shards and gets no new replicas. It does nothing
// if the node's boot ID has changed. It returns ErrNodeNotFound or ErrNodeRemoved.
func (c *Topology) Drain(ctx context.Context, id, boot string) error {
	return c.setNodeState(ctx, id, boot, internalv1.NodeState_NODE_STATE_DRAINING)
}

// Activate lets a node lead and get replicas again. It returns ErrNodeNotFound
// or ErrNodeRemoved.
func (c *Topology) Activate(ctx context.Context, id string) error {
	return c.setNodeState(ctx, id, "", internalv1.NodeState_NODE_STATE_ACTIVE)
}

// NoteRoom records whether a node has free disk space. A full node leads no shards and gets no new replicas. It
// does nothing if the node is about to stop or its boot ID has changed. It returns ErrNodeNotFound or
// ErrNodeRemoved.
func (c *Topology) NoteRoom(ctx context.Context, id, boot string, hasSpace bool) error {
	from, to := internalv1.NodeState_NODE_STATE_ACTIVE, internalv1.NodeState_NODE_STATE_FULL
	if hasSpace {
		from, to = to, from
	}
	return c.setNodeState(ctx, id, boot, to, from)
}

// RemoveNode permanently removes a dead node, given by ID or name. Its replicas are replaced. It returns
// ErrNodeNotFound, ErrNodeRemoved, or a *tenancy.WrongStateError if the node is alive or no other node hosts
// replicas. The latter check is needed because a single node holds no liveness lease.
func (c *Topology) RemoveNode(ctx context.Context, name string) error {
	return c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		id, node, err := records.FindNode(name)
		switch {
		case err != nil:
			return "", "", err
		case records.Live[id] != "":
			return "", "", &tenancy.WrongStateError{What: fmt.Sprintf("the node %q", node.GetName()), State: "alive: stop it first"}
		case !othersHost(records, id):
			return "", "", &tenancy.WrongStateError{What: fmt.Sprintf("the node %q", node.GetName()), State: "the only one that hosts replicas"}
		}
		node.State = internalv1.NodeState_NODE_STATE_REMOVED
		t.PutNode(id, node)
		return node.GetName(), "node " + id + " removed", nil
	})
}

// othersHost reports whether a node other than this one hosts replicas.
func othersHost(records *Records, id string) bool {
	for other, node := range records.Directory.GetNodes() {
		if other != id && node.GetHosts() && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			return true
		}
	}
	return false
}

// setNodeState sets a node's state if its boot ID is boot and its state is in from. An empty boot or from matches
// any node.
func (c *Topology) setNodeState(ctx context.Context, id, boot string, state internalv1.NodeState, from ...internalv1.NodeState) error {
	return store.ChangeOne(ctx, c.store, store.NodeKey(id), func(r store.Record[*internalv1.NodeRecord]) (bool, error) {
		switch {
		case !r.Exists():
			return false, fmt.Errorf("node %s: %w", id, ErrNodeNotFound)
		case r.Message.GetState() == internalv1.NodeState_NODE_STATE_REMOVED:
			return false, fmt.Errorf("node %s: %w", id, ErrNodeRemoved)
		case r.Message.GetState() == state, boot != "" && r.Message.GetBootId() != boot,
			len(from) > 0 && !slices.Contains(from, r.Message.GetState()):
			return false, nil
		}
		r.Message.State = state
		return true, nil
	})
}

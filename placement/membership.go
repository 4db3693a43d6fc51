package placement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// A HelloFunc sends a hello request to a peer address, to find out which node runs there.
type HelloFunc func(ctx context.Context, address string, request *internalv1.HelloRequest) (*internalv1.HelloResponse, error)

// Membership handles discovery and join requests from other nodes.
type Membership struct {
	internalv1grpc.UnimplementedMembershipServiceServer

	self      Self
	catalog   *catalog.Catalog
	directory *cluster.Directory
	hello     HelloFunc
	now       func() time.Time
	log       *slog.Logger
}

// NewMembership returns a node's membership service.
func NewMembership(self Self, cat *catalog.Catalog, directory *cluster.Directory, hello HelloFunc, now func() time.Time, log *slog.Logger) *Membership {
	return &Membership{self: self, catalog: cat, directory: directory, hello: hello, now: now, log: log}
}

// Hello implements MembershipServiceServer. It responds from this node's memory, without reading the catalog.
func (m *Membership) Hello(context.Context, *internalv1.HelloRequest) (*internalv1.HelloResponse, error) {
	return &internalv1.HelloResponse{
		ClusterId: m.self.ClusterID, NodeId: m.self.NodeID, BootId: m.self.BootID,
		TimeUs: uint64(m.now().UnixMicro()), Level: m.directory.Level(), Directory: m.directory.Records(),
	}, nil
}

// joinAttemptsMax limits how often a join is attempted if it conflicts with concurrent changes to the catalog.
const joinAttemptsMax = 16

// Joining is a node's request to join the cluster.
type Joining struct {
	// ClusterID identifies the cluster that the node belongs to.
	ClusterID string
	// NodeID identifies the node.
	NodeID string
	// Node is the node's description of itself. Join sets the state and the timestamps.
	Node *internalv1.NodeRecord
}

// RefusedError is a permanent rejection of a join. Its text tells the operator what to fix. Retrying does not help.
type RefusedError struct{ Why string }

func (e *RefusedError) Error() string { return e.Why }

// rejectJoin returns a permanent error for a join request. The node cannot join until an operator fixes the cause.
func rejectJoin(format string, args ...any) error {
	return &RefusedError{Why: fmt.Sprintf(format, args...)}
}

// Join registers a new or restarted node in the catalog, and returns its initial directory. A *RefusedError
// is permanent. Other errors can be retried.
func (m *Membership) Join(ctx context.Context, node Joining) (*internalv1.Directory, error) {
	if err := checkJoin(&node); err != nil {
		return nil, err
	}
	prober := &prober{hello: m.hello, self: m.self, answers: make(map[string]*internalv1.HelloResponse)}
	committed := false
	for range joinAttemptsMax {
		records, err := m.catalog.Records(ctx)
		if err != nil {
			return nil, fmt.Errorf("the cluster's records cannot be read: %w", err)
		}
		if committed {
			// The join has been committed, so do not write the record again. The node has no liveness lease yet, so the placement
			// loop may already have marked it as dead. Over a slow link, each rewrite would be followed by another such mark, and
			// the join would never finish. The loop marks the node as alive once its lease appears.
			if err := m.admitKnown(ctx, records.Directory.GetNodes()[node.NodeID], &node, prober); err != nil {
				return nil, err
			}
			return records.Directory, nil
		}

		change, err := m.admit(ctx, records, &node, prober)
		if err != nil {
			return nil, err
		}
		if change == nil {
			return records.Directory, nil
		}

		err = m.catalog.Commit(ctx, change)
		if err != nil && !errors.Is(err, catalog.ErrConflict) {
			return nil, fmt.Errorf("cannot register the node: %w", err)
		}
		committed = err == nil
	}
	return nil, errors.New("the join conflicts with a concurrent cluster change: try again")
}

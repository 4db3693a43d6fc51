package placement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// HelloFunc identifies the node at a peer address.
type HelloFunc func(ctx context.Context, address string, request *internalv1.HelloRequest) (*internalv1.HelloResponse, error)

// Membership is the service by which nodes meet.
type Membership struct {
	internalv1grpc.UnimplementedMembershipServiceServer

	self      Self
	catalog   *catalog.Catalog
	directory *catalog.Directory
	hello     HelloFunc
	now       func() time.Time
	log       *slog.Logger
}

// NewMembership makes the service of a node.
func NewMembership(self Self, cat *catalog.Catalog, directory *catalog.Directory, hello HelloFunc, now func() time.Time, log *slog.Logger) *Membership {
	return &Membership{self: self, catalog: cat, directory: directory, hello: hello, now: now, log: log}
}

// Hello implements MembershipServiceServer from local state.
func (m *Membership) Hello(context.Context, *internalv1.HelloRequest) (*internalv1.HelloResponse, error) {
	return &internalv1.HelloResponse{
		ClusterId: m.self.ClusterID, NodeId: m.self.NodeID, BootId: m.self.BootID,
		TimeUs: uint64(m.now().UnixMicro()), Level: m.directory.Level(), Directory: m.directory.Records(),
	}, nil
}

// joinAttemptsMax limits a join's retries after conflicts.
const joinAttemptsMax = 16

// Joining is a node that comes.
type Joining struct {
	// ClusterID is the cluster that it belongs to.
	ClusterID string
	// NodeID is its id.
	NodeID string
	// Node is what it says of itself; its state and times are set here.
	Node *internalv1.NodeRecord
}

// RefusedError says that a node must not join, and what its operator has to see
// to. Trying again is no use.
type RefusedError struct{ Why string }

func (e *RefusedError) Error() string { return e.Why }

// rejectJoin returns an error that needs an operator.
func rejectJoin(format string, args ...any) error {
	return &RefusedError{Why: fmt.Sprintf(format, args...)}
}

// Join registers a new or restarted node in the catalog, and returns its initial directory. A *RefusedError
// is permanent. Other errors can be retried.
func (m *Membership) Join(ctx context.Context, node Joining) (*internalv1.Directory, error) {
	if err := checkJoin(&node); err != nil {
		return nil, err
	}
	doorbell := &doorbell{hello: m.hello, self: m.self, answers: make(map[string]*internalv1.HelloResponse)}
	committed := false
	for range joinAttemptsMax {
		records, err := m.catalog.Records(ctx)
		if err != nil {
			return nil, fmt.Errorf("the cluster's records cannot be read: %w", err)
		}
		if committed {
			// The node has no liveness lease yet, so it may be marked dead again. Joining once more would never
			// end over slow links. The placement loop marks it active when its lease appears.
			if err := m.admitKnown(ctx, records.Directory.GetNodes()[node.NodeID], &node, doorbell); err != nil {
				return nil, err
			}
			return records.Directory, nil
		}
		change, err := m.admit(ctx, records, &node, doorbell)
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

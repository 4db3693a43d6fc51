package cluster

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// Topology manages the records of nodes, shards and placements, and the feature level.
type Topology struct {
	store     *store.Store
	clock     *clock.Clock
	log       *slog.Logger
	directory *Directory
	audit     *audit.Writer
	allocator *Allocator
}

// NewTopology creates the Topology from the parts of the catalog that it uses.
func NewTopology(
	st *store.Store, clk *clock.Clock, log *slog.Logger, directory *Directory, auditor *audit.Writer,
	allocator *Allocator,
) *Topology {
	return &Topology{store: st, clock: clk, log: log, directory: directory, audit: auditor, allocator: allocator}
}

// Records is a snapshot of the node and shard records at one revision.
type Records struct {
	// Directory has the node, placement and cluster records. It must not be modified.
	Directory *internalv1.Directory
	// Live maps the IDs of nodes that hold a liveness lease to their boot IDs.
	Live map[string]string

	revisions map[string]uint64 // by key
}

// Records reads the node and shard records. The read is linearizable.
func (c *Topology) Records(ctx context.Context) (*Records, error) {
	r := &Records{Directory: emptyDirectory(), Live: make(map[string]string), revisions: make(map[string]uint64)}
	cluster, err := c.store.Get(ctx, store.ClusterKey)
	if err != nil {
		return nil, fmt.Errorf("read the cluster from the catalog: %w", err)
	}
	r.Directory.Revision = cluster.GetRevision()
	if cluster.GetKv() != nil {
		if err := r.add(cluster.GetKv()); err != nil {
			return nil, err
		}
	}
	prefixes := []string{store.NodesPrefix, store.LivePrefix, store.PlacementsPrefix}
	if r.Directory.GetCluster().GetHasRevocations() {
		prefixes = append(prefixes, store.RevocationsKey)
	}
	for _, prefix := range prefixes {
		part := store.Span{Prefix: prefix, Revision: r.Directory.GetRevision()}
		if _, err := c.store.List(ctx, part, func(_ string, kv *flotillav1.KeyValue) error { return r.add(kv) }); err != nil {
			return nil, err
		}
	}
	return r, nil
}

func (r *Records) add(kv *flotillav1.KeyValue) error {
	r.revisions[string(kv.GetKey())] = kv.GetModRevision()
	if node, ok := strings.CutPrefix(string(kv.GetKey()), store.LivePrefix); ok {
		r.Live[node] = string(kv.GetValue())
		return nil
	}
	return setRecord(r.Directory, kv.GetKey(), kv.GetValue(), false)
}

// Change starts a transaction based on this snapshot.
func (r *Records) Change() *Change { return &Change{read: r} }

// A Change is a transaction on node and shard records. It fails if a record that it touches has changed since the
// snapshot.
type Change struct {
	read *Records
	txn  store.Txn
}

// Txn returns the transaction, so that another part of the catalog can add its records.
func (t *Change) Txn() *store.Txn { return &t.txn }

// PutNode writes the record of a node.
func (t *Change) PutNode(id string, node *internalv1.NodeRecord) { t.put(store.NodeKey(id), node) }

// ForgetNode removes the record of a node.
func (t *Change) ForgetNode(id string) {
	t.txn.RemoveAt(store.NodeKey(id), t.read.revisions[store.NodeKey(id)])
}

// PutPlacement writes the placement of a shard.
func (t *Change) PutPlacement(id shards.ShardID, placed *internalv1.PlacementRecord) {
	t.put(store.PlacementKey(id), placed)
}

// PutCluster writes the cluster's record. Namespace creation also writes it, so conflicts can be frequent.
func (t *Change) PutCluster(cluster *internalv1.ClusterRecord) { t.put(store.ClusterKey, cluster) }

func (t *Change) put(key string, message proto.Message) {
	t.txn.Replace(key, t.read.revisions[key], message)
}

// PutStep writes a placement step to one of the StepsMax slots of the history.
func (t *Change) PutStep(slot int, step *internalv1.PlacementStepRecord) {
	t.txn.Put(store.StepKey(slot%StepsMax), step)
}

// AuditChange adds an audit log entry to a change.
func (c *Topology) AuditChange(ctx context.Context, t *Change, subject, detail string) {
	c.audit.Add(ctx, &t.txn, tenancy.TenantRef{}, subject, detail)
}

// Commit applies a change atomically, or returns ErrConflict and changes nothing.
func (c *Topology) Commit(ctx context.Context, t *Change) error {
	return c.store.Commit(ctx, &t.txn)
}

// ChangeRecords applies an operator's edit to the node and shard records, and retries on conflicts. The subject
// and detail go to the audit log. If detail is empty, nothing is written.
func (c *Topology) ChangeRecords(ctx context.Context, edit func(*Records, *Change) (subject, detail string, err error)) error {
	return store.RetryConflicts(ctx, func() error {
		records, err := c.Records(ctx)
		if err != nil {
			return err
		}
		t := records.Change()
		subject, detail, err := edit(records, t)
		if err != nil || detail == "" {
			return err
		}
		c.AuditChange(ctx, t, subject, detail)
		return c.Commit(ctx, t)
	})
}

// FindNode finds a node by ID, or by name unless it was removed, and returns a copy of its record. It returns
// ErrNodeNotFound or ErrNodeRemoved.
func (r *Records) FindNode(name string) (string, *internalv1.NodeRecord, error) {
	for id, node := range r.Directory.GetNodes() {
		gone := node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED
		switch {
		case id == name && gone:
			return "", nil, ErrNodeRemoved
		case id == name, node.GetName() == name && !gone:
			return id, proto.CloneOf(node), nil
		}
	}
	return "", nil, ErrNodeNotFound
}

// StepsMax is the length of the placement history.
const StepsMax = 1000

// Steps returns the placement history, newest first, and the slot for the next step.
func (c *Topology) Steps(ctx context.Context) (steps []*internalv1.PlacementStepRecord, next int, err error) {
	slots := make(map[*internalv1.PlacementStepRecord]int)
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.StepsPrefix}, func(slot string, r store.Record[*internalv1.PlacementStepRecord]) (err error) {
		steps = append(steps, r.Message)
		if !strings.HasPrefix(slot, store.MoveStepMark) { // namespace moves have separate slots
			slots[r.Message], err = strconv.Atoi(slot)
		}
		return err
	})
	if err != nil || len(steps) == 0 {
		return nil, 0, err
	}
	slices.SortFunc(steps, func(a, b *internalv1.PlacementStepRecord) int {
		return cmp.Or(cmp.Compare(b.GetTimeMs(), a.GetTimeMs()), cmp.Compare(slots[b], slots[a]))
	})
	for _, step := range steps {
		if slot, ok := slots[step]; ok {
			return steps, slot + 1, nil
		}
	}
	return steps, 0, nil
}

// Placement returns a shard's placement, or nil if it has none. The read is linearizable.
func (c *Topology) Placement(ctx context.Context, id shards.ShardID) (*internalv1.PlacementRecord, error) {
	r, err := store.Read(ctx, c.store, store.PlacementKey(id), &internalv1.PlacementRecord{})
	if err != nil || !r.Exists() {
		return nil, err
	}
	return r.Message, nil
}

// ChangePlacement applies edit to a shard's placement, and retries on conflicts. It writes nothing if edit returns
// false or the placement does not exist.
func (c *Topology) ChangePlacement(ctx context.Context, id shards.ShardID, edit func(*internalv1.PlacementRecord) bool) error {
	return store.ChangeOne(ctx, c.store, store.PlacementKey(id), func(r store.Record[*internalv1.PlacementRecord]) (bool, error) {
		return r.Exists() && edit(r.Message), nil
	})
}

// NewNode returns the record for a joining node, based on what the node has reported.
func NewNode(reported *internalv1.NodeRecord, now time.Time) *internalv1.NodeRecord {
	node := proto.CloneOf(reported)
	node.State = internalv1.NodeState_NODE_STATE_ACTIVE
	node.JoinTimeMs, node.DeadSinceMs = uint64(now.UnixMilli()), 0
	return node
}

package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// surveyTimeout limits a request that only reads a replica's state.
	surveyTimeout = 2 * time.Second
	// surveysAtOnce is the number of shards that ListHalts asks concurrently.
	surveysAtOnce = 256
)

// quarantineHandler serves flotilla.admin.v1.QuarantineService. This file has the calls that read, and quarantine.go the others.
type quarantineHandler struct {
	catalog   *catalog.Catalog
	directory *cluster.Directory
	ask       func(ctx context.Context, node string, shard shards.ShardID, req *internalv1.HaltRequest) (*internalv1.HaltResponse, error)
}

// replicaReport is a replica's response to a survey, or the error of the request.
type replicaReport struct {
	*internalv1.HaltResponse
	node    string
	voter   bool
	replica *internalv1.ReplicaRecord
	err     error
}

// ListHalts implements QuarantineService. It uses the cached directory, because the system shard may be halted.
func (h *quarantineHandler) ListHalts(ctx context.Context, req *adminv1.ListHaltsRequest) (*adminv1.ListHaltsResponse, error) {
	placements := h.directory.Records().GetPlacements()
	ids := slices.Sorted(maps.Keys(placements))
	if id := req.GetShard(); id != 0 {
		if placements[id] == nil {
			return nil, namespaces.ErrShardNotFound
		}
		ids = []uint64{id}
	}
	reports := make([][]replicaReport, len(ids))
	var surveys errgroup.Group
	surveys.SetLimit(surveysAtOnce)
	for i, id := range ids {
		surveys.Go(func() error {
			reports[i] = h.survey(ctx, id, placements[id], &internalv1.HaltRequest{})
			return ctx.Err()
		})
	}
	if err := surveys.Wait(); err != nil {
		return nil, err
	}
	response := &adminv1.ListHaltsResponse{}
	for i, id := range ids {
		response.Halts = append(response.Halts, haltsOf(id, reports[i])...)
		for _, r := range reports[i] {
			if r.err != nil && !slices.Contains(response.GetUnreachableNodes(), r.node) {
				response.UnreachableNodes = append(response.UnreachableNodes, r.node)
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	for _, halt := range response.GetHalts() {
		halt.Namespace = h.nameOf(ctx, halt.GetNamespaceId())
	}
	return response, nil
}

// GetQuarantinedEntry implements QuarantineService. It is audited, because the entry contains tenant data.
func (h *quarantineHandler) GetQuarantinedEntry(ctx context.Context, req *adminv1.GetQuarantinedEntryRequest) (*adminv1.GetQuarantinedEntryResponse, error) {
	placed, err := h.placement(ctx, req.GetShard())
	if err != nil {
		return nil, err
	}
	r := mostRecent(h.survey(ctx, req.GetShard(), placed, &internalv1.HaltRequest{EntryOf: req.GetNamespaceId()}))
	if len(r.GetEntry()) == 0 {
		return nil, cmp.Or(r.err, haltError("the namespace is not quarantined on this shard", seeHalts))
	}
	detail := fmt.Sprintf("read the quarantined entry of namespace ID %d", req.GetNamespaceId())
	if err := h.catalog.Note(ctx, tenancy.TenantRef{}, h.nameOf(ctx, req.GetNamespaceId()), detail); err != nil {
		return nil, err
	}
	return &adminv1.GetQuarantinedEntryResponse{Entry: r.GetEntry()}, nil
}

// survey sends a request to all replicas of a shard.
func (h *quarantineHandler) survey(ctx context.Context, shard uint64, placed *internalv1.PlacementRecord, req *internalv1.HaltRequest) []replicaReport {
	timeout := surveyTimeout
	if req.GetRecord() != nil {
		timeout = restartTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reports := make([]replicaReport, len(placed.GetReplicas()))
	var calls sync.WaitGroup
	for i, r := range placed.GetReplicas() {
		own := proto.CloneOf(req)
		own.ReplicaId = r.GetReplicaId()
		calls.Go(func() {
			var response *internalv1.HaltResponse
			err := retry.Do(ctx, func(ctx context.Context) (_ retry.Next, err error) {
				if response, err = h.ask(ctx, r.GetNodeId(), shards.ShardID(shard), own); retry.NotApplied(err) { // it may have just restarted
					return retry.Later, err
				}
				return retry.Done, err
			})
			reports[i] = replicaReport{
				HaltResponse: response, err: err, node: cmp.Or(h.directory.Node(r.GetNodeId()).GetName(), r.GetNodeId()),
				voter: r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER, replica: r,
			}
		})
	}
	calls.Wait()
	return reports
}

// placement reads a shard's current record.
func (h *quarantineHandler) placement(ctx context.Context, shard uint64) (*internalv1.PlacementRecord, error) {
	records, err := h.catalog.Records(ctx)
	if err != nil {
		return nil, err
	}
	placed := records.Directory.GetPlacements()[shard]
	if placed == nil || placed.GetRemoved() {
		return nil, namespaces.ErrShardNotFound
	}
	return placed, nil
}

// nameOf returns TENANT/NAMESPACE, or "" if the name is not available.
func (h *quarantineHandler) nameOf(ctx context.Context, id uint64) string {
	tenant, name, err := h.catalog.FindNamespace(ctx, tenancy.NamespaceID(id))
	if err != nil {
		return ""
	}
	return string(tenant) + "/" + name
}

func haltsOf(shard uint64, reports []replicaReport) (halts []*adminv1.Halt) {
	find := func(e *internalv1.FailedEntry) *adminv1.Halt {
		for _, halt := range halts {
			if halt.GetIndex() == e.GetIndex() && halt.GetNamespaceId() == e.GetNamespaceId() {
				return halt
			}
		}
		halts = append(halts, &adminv1.Halt{Shard: shard, Index: e.GetIndex(), NamespaceId: e.GetNamespaceId(), Operation: e.GetOperation()})
		return halts[len(halts)-1]
	}
	for _, q := range mostRecent(reports).GetQuarantines() {
		find(q.GetEntry()).Quarantined = true
	}
	for _, r := range reports {
		if r.GetHaltedAt() != nil {
			halt := find(r.GetHaltedAt())
			halt.HaltedNodes = append(halt.HaltedNodes, r.node)
		}
	}
	return halts
}

// mostRecent returns the report with the highest applied index.
func mostRecent(reports []replicaReport) (best replicaReport) {
	for _, r := range reports {
		if r.GetAppliedIndex() >= best.GetAppliedIndex() {
			best = r
		}
	}
	return best
}

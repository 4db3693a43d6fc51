package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/raft/transport"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// Config configures a recovery.
type Config struct {
	// DataDir is the data directory of a stopped node.
	DataDir string
	// Lost lists the names or IDs of nodes to treat as permanently lost even though their addresses accept connections, for
	// example because another process now uses the address.
	Lost []string
	// Empty lists the shards that may restart without data if none of their replicas has survived.
	Empty []uint
	// Quarantine allows quarantining the namespaces whose log entries cannot be applied.
	Quarantine bool
	// DryRun inspects a temporary copy, so that no file in the data directory changes. Run must not be called.
	DryRun bool
	// With holds the reports of the other surviving nodes. After is the report of a recovery that has already completed on
	// another node, and whose choices this recovery adopts. After is nil on the first node.
	With  []*Report
	After *Report
	// Log receives errors and warnings.
	Log *slog.Logger
	// Progress is called while the store is verified. It may be nil.
	Progress func(done, all uint64, what string)
	// Dial is used to check whether other nodes are running. It defaults to net.Dialer's DialContext.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

const (
	// lookTimeout limits how long the replicas may take to apply their logs. actTimeout limits how long the changes to the shards
	// and the catalog may take.
	lookTimeout = 10 * time.Minute
	actTimeout  = 5 * time.Minute
	// dialTimeout is the timeout for reaching another node.
	dialTimeout = time.Second
	// atOnce is the number of shards that are recovered concurrently.
	atOnce = 16
)

// A Recovery has exclusive use of a data directory. It changes no data until Run is called.
type Recovery struct {
	cfg Config
	// scratch is set while dir is a temporary copy of the data directory.
	scratch *datadir.Scratch
	dir     *datadir.Dir
	store   *store.Store
	host    *host.Host
	standIn transport.StandIn
	report  Report
	level   uint32 // the cluster's feature level
	// failed cancels the recovery when a replica halts.
	failed context.CancelCauseFunc
	ctx    context.Context //nolint:containedctx // canceled by Close, or when a replica halts
}

// Open locks the data directory and inspects its contents. It returns the errors of datadir.Open, or *ObstacleError if the
// directory does not belong to a node with replicas. The caller must call Close.
func Open(ctx context.Context, cfg Config) (_ *Recovery, err error) {
	_, known, err := datadir.Recorded(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	if !known {
		return nil, &ObstacleError{[]string{fmt.Sprintf("%s is not the data directory of a node: pass the node's directory with --data-dir", cfg.DataDir)}}
	}
	if err := checkOwner(cfg.DataDir, os.Geteuid()); err != nil {
		return nil, err
	}
	r := &Recovery{cfg: cfg}
	r.ctx, r.failed = context.WithCancelCause(ctx)
	if !cfg.DryRun {
		err = r.open(cfg.DataDir, false)
	}
	if cfg.DryRun || errors.Is(err, errDamagedLog) {
		err = r.openScratch()
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// errDamagedLog means that the directory cannot be inspected without changing a Raft log.
var errDamagedLog = errors.New("the Raft log is damaged")

// openScratch inspects a temporary copy of the data directory.
func (r *Recovery) openScratch() (err error) {
	if err := r.release(); err != nil {
		return err
	}
	if r.scratch, err = datadir.NewScratch(r.cfg.DataDir); err != nil {
		return err
	}
	if err := r.open(r.scratch.Path, true); err != nil {
		return &scratchError{text: r.inOriginal(err.Error()), cause: err}
	}
	return nil
}

// A scratchError names the original files instead of their copies.
type scratchError struct {
	text  string
	cause error
}

func (e *scratchError) Error() string { return e.text }

func (e *scratchError) Unwrap() error { return e.cause }

// inOriginal replaces the paths of the temporary copy in a text.
func (r *Recovery) inOriginal(text string) string {
	if r.scratch == nil {
		return text
	}
	return strings.ReplaceAll(text, r.scratch.Path, r.scratch.Original)
}

// open inspects a directory. Unless it may repair the Raft logs, it returns errDamagedLog if they need it.
func (r *Recovery) open(path string, mayRepair bool) (err error) {
	if r.dir, err = datadir.Open(path, datadir.Options{Recover: true, Now: time.Now()}); err != nil {
		return err
	}
	if len(r.dir.Replicas()) == 0 {
		return &ObstacleError{[]string{fmt.Sprintf("the data directory %s has no replicas to recover: recover a node that has replicas, and start this node with an empty directory", r.dir.Path())}}
	}

	var damaged []*host.DamagedLog
	verify := func(state store.Stored) error {
		return host.Verify(r.hostConfig(), r.replicas(), state, func(log *host.DamagedLog) error {
			if !mayRepair {
				return errDamagedLog
			}
			damaged = append(damaged, log)
			return nil
		})
	}
	if r.store, err = store.Open(store.Config{Dir: r.dir.State(), Logger: r.cfg.Log, OnFatal: r.failed, Verify: verify}); err != nil {
		return err
	}

	for _, log := range damaged {
		if err := r.repairOrQuarantine(log); err != nil {
			return err
		}
	}
	if damage, ok := errors.AsType[*store.DamagedError](r.scrub()); ok {
		r.cfg.Log.Error("this node's store is damaged, and a recovery does not repair it: use an intact node if there is one", "file", r.inOriginal(damage.File), "reason", damage.Reason)
	}

	if err := r.startHost(); err != nil {
		return err
	}
	return r.look()
}

func (r *Recovery) scrub() error {
	read, total := uint64(0), uint64(r.store.ScrubBytes())
	return r.store.Scrub(r.ctx, func(bytes int) error {
		if read += uint64(bytes); r.cfg.Progress != nil {
			r.cfg.Progress(read>>20, total>>20+1, "MiB of the store verified")
		}
		return r.ctx.Err()
	})
}

// replicas returns this node's replicas whose state is in the store. It omits the replicas whose state was lost when a damaged
// store was moved aside.
func (r *Recovery) replicas() []shards.ReplicaSpec {
	return slices.DeleteFunc(r.dir.ReplicaSpecs(), func(spec shards.ReplicaSpec) bool {
		return r.isRebuilding(datadir.Replica{Shard: spec.Shard, Replica: spec.Replica})
	})
}

// isRebuilding reports whether a replica has no state because it was in a damaged store that the node has moved aside.
func (r *Recovery) isRebuilding(replica datadir.Replica) bool {
	return slices.Contains(r.dir.Outdated(), replica) && store.HasQuarantined(store.Config{Dir: r.dir.State()})
}

func (r *Recovery) hostConfig() host.Config {
	identity := r.dir.Identity()
	return host.Config{
		NodeID: identity.NodeID, Dir: r.dir.Raft(), LogStores: identity.LogStoreShards, Transport: &r.standIn,
		StaleAfter: time.Millisecond, // serve reads almost at once, because no leader will appear
	}
}

func (r *Recovery) startHost() (err error) {
	r.host, err = host.Start(r.ctx, r.hostConfig(), r.store, r.dir, prometheus.NewRegistry(), r.cfg.Log, r.failed)
	return err
}

// repairOrQuarantine repairs a damaged log or moves it aside, as a node with peers does at startup. The Raft
// engine cannot start on a damaged log.
func (r *Recovery) repairOrQuarantine(log *host.DamagedLog) error {
	if log.Repair != nil {
		r.cfg.Log.Error("the Raft log is damaged, and a recovery repairs it without loss: check the disk", "file", r.inOriginal(log.File), "reason", log.Reason)
		return log.Repair()
	}
	moved, err := log.Quarantine()
	if err != nil {
		return fmt.Errorf("move the damaged Raft log aside: %w", err)
	}
	if r.scratch != nil {
		r.cfg.Log.Error("the Raft log is damaged, and a recovery moves it aside", "file", r.inOriginal(log.File), "reason", log.Reason)
		return nil
	}
	r.cfg.Log.Error("the Raft log is damaged and was moved aside", "file", log.File, "reason", log.Reason, "moved_to", moved)
	return nil
}

// Close stops the recovery and releases the data directory.
func (r *Recovery) Close() error {
	defer r.failed(nil)
	return r.release()
}

// release closes the directory, and removes it if it is a temporary copy.
func (r *Recovery) release() error {
	err := r.stop()
	if r.dir != nil {
		err = errors.Join(err, r.dir.Close())
	}
	if r.scratch != nil {
		err = errors.Join(err, r.scratch.Close())
	}
	r.dir, r.scratch = nil, nil
	return err
}

// stop closes the host and the store, so that nothing writes to the directory any more.
func (r *Recovery) stop() error {
	err := r.stopHost()
	if r.store != nil {
		err = errors.Join(err, r.store.Close())
		r.store = nil
	}
	return err
}

func (r *Recovery) stopHost() error {
	if r.host == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), actTimeout)
	defer cancel()
	err := r.host.Stop(ctx)
	r.host = nil
	return err
}

// Report describes the contents of the directory, and what a recovery would keep and discard.
func (r *Recovery) Report() *Report { return &r.report }

// look inspects the replicas and probes the other nodes to build the report.
func (r *Recovery) look() error {
	ctx, cancel := context.WithTimeout(r.ctx, lookTimeout)
	defer cancel()
	copies, err := r.copies(ctx)
	if err != nil {
		return err
	}

	id := r.dir.Identity()
	r.report = Report{DataDir: r.inOriginal(r.dir.Path()), NodeID: id.NodeID, ClusterID: id.ClusterID, Begun: r.dir.IsRecovering(), Shards: []Shard{}, Others: []Other{}}
	knowsCatalog := copies[shards.SystemShard].Votes || copies[shards.SystemShard].Revivable
	directory, err := r.directory(ctx, knowsCatalog)
	if err != nil {
		return err
	}

	nodes := directory.GetNodes()
	r.report.Node = cmp.Or(nodes[id.NodeID].GetName(), id.NodeID)
	r.lookAround(ctx, nodes)

	name := func(node string) string { return cmp.Or(nodes[node].GetName(), node) }
	for _, shard := range slices.Sorted(maps.Keys(directory.GetPlacements())) {
		placed := directory.GetPlacements()[shard]
		// Skip shards that were removed or never started. A shard with a damaged replica is listed even if it seems never to have
		// started, because the catalog record of its start may have been lost together with the log.
		if placed.GetRemoved() || isUnborn(placed, id.NodeID) && !copies[shards.ShardID(shard)].Damaged {
			continue
		}
		r.report.Shards = append(r.report.Shards, describe(shards.ShardID(shard), copies[shards.ShardID(shard)], placed, id.NodeID, name))
	}

	r.level = directory.GetCluster().GetLevel()
	r.report.Obstacles = slices.Concat(r.obstacles(directory, knowsCatalog), r.skipObstacles(), r.haltObstacles())
	r.readNamespaceCopies()
	if len(r.report.Obstacles) > 0 || r.cfg.After != nil {
		return nil
	}
	return r.checkMoves(ctx, present{r.host}, true)
}

// obstacles selects the replica from which each shard continues, and returns the reasons, if any, why the recovery cannot
// proceed.
func (r *Recovery) obstacles(directory *internalv1.Directory, knowsCatalog bool) []string {
	cluster, follows := r.dir.Recovering()
	switch {
	case r.cfg.After != nil:
		return r.report.follow(r.cfg.After)
	case follows:
		return []string{"the interrupted recovery depends on another node's report: pass it with --after again"}
	case !knowsCatalog:
		return []string{fmt.Sprintf("node %s has no usable replica of the system shard, which stores the cluster's metadata: start with a node that has one, or restore a backup", r.report.Node)}
	case r.dir.IsRecovering() && directory.GetCluster().GetClusterId() == cluster:
		for i := range r.report.Shards { // the interrupted recovery already recorded its choices in the catalog
			s := &r.report.Shards[i]
			for _, kept := range directory.GetPlacements()[s.Shard].GetReplicas() {
				s.Kept, s.KeptReplica = kept.GetNodeId(), kept.GetReplicaId()
			}
		}
		return r.report.resume(r.cfg.With, r.isLost)
	default:
		return r.report.choose(r.cfg.With, r.isLost, r.cfg.Empty)
	}
}

func (r *Recovery) isLost(o Other) bool {
	return slices.Contains(r.cfg.Lost, o.Name) || slices.Contains(r.cfg.Lost, o.NodeID)
}

// directory returns the cluster metadata. It reads the local replica of the catalog if there is one, and otherwise the copy
// cached in the data directory.
func (r *Recovery) directory(ctx context.Context, knowsCatalog bool) (*internalv1.Directory, error) {
	if !knowsCatalog {
		return r.dir.LoadDirectory()
	}
	cat, err := r.catalog(present{r.host})
	if err != nil {
		return nil, err
	}
	records, err := cat.Records(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the cluster metadata: %w", err)
	}
	return records.Directory, nil
}

// copies starts the replicas and reports the progress of each. A replica without a usable log is opened offline, from its applied
// state and whatever remains of the log.
func (r *Recovery) copies(ctx context.Context) (map[shards.ShardID]host.Copy, error) {
	copies := make(map[shards.ShardID]host.Copy)
	var offline []shards.ReplicaSpec
	for _, replica := range r.replicas() {
		if r.keepsNonVoting(replica) {
			offline = append(offline, replica)
			continue
		}
		err := r.host.StartReplica(replica)
		if _, missing := errors.AsType[*shards.LogMissingError](err); missing {
			offline = append(offline, replica)
			continue
		}
		if err != nil {
			return nil, err
		}
		copies[replica.Shard] = host.Copy{}
	}

	for _, replica := range offline {
		if r.host.HasReplica(replica.Shard) {
			continue // the stored state belongs to a newer replica of the shard
		}
		if err := r.host.OpenDamaged(ctx, replica.Shard, replica.Replica); err != nil {
			return nil, err
		}
		copies[replica.Shard] = host.Copy{}
	}

	for id := range copies {
		found, err := r.host.Inspect(ctx, id)
		if err != nil {
			return nil, err
		}
		copies[id] = found
	}
	return copies, nil
}

// keepsNonVoting reports whether the given local replica is a non-voting replica from which its shard was chosen to continue.
func (r *Recovery) keepsNonVoting(replica shards.ReplicaSpec) bool {
	s := r.report.shard(uint64(replica.Shard))
	return s != nil && s.NonVoting && s.Kept == r.report.NodeID && s.KeptReplica == replica.Replica
}

// isUnborn reports whether a shard was assigned its first replica on this node, but has not started yet.
func isUnborn(placed *internalv1.PlacementRecord, node string) bool {
	first := placed.GetReplicas()
	return len(first) == 1 && first[0].GetNodeId() == node && first[0].GetState() == internalv1.ReplicaState_REPLICA_STATE_FIRST
}

func describe(id shards.ShardID, found host.Copy, placed *internalv1.PlacementRecord, self string, name func(string) string) Shard {
	s := Shard{Shard: uint64(id), OtherVoters: []string{}}
	if !found.Votes {
		found.Others = nil
		for _, r := range placed.GetReplicas() {
			if r.GetNodeId() != self && r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER {
				found.Others = append(found.Others, r.GetNodeId())
			}
		}
	}

	// A replica without a vote may be a non-voting member, or may have been removed from its group. Use the catalog to tell the
	// two cases apart.
	member := slices.ContainsFunc(placed.GetReplicas(), func(r *internalv1.ReplicaRecord) bool {
		return r.GetReplicaId() == found.Replica && r.GetState() != internalv1.ReplicaState_REPLICA_STATE_REMOVING
	})
	nonVoting := found.Revivable && !found.Damaged && member
	if found.Votes || found.Revivable && found.Damaged || nonVoting {
		s.Copy = Copy{Replica: found.Replica, LastTerm: found.Term, LastIndex: found.Index, CommittedIndex: found.Committed}
		if !found.Written.IsZero() {
			s.LastWrite = &found.Written
		}
	}

	s.Damaged, s.NonVoting, s.RowsDiffer, s.HaltedAt = found.Damaged, nonVoting, found.RowsDiffer, found.HaltedAt
	for _, node := range found.Others {
		s.OtherVoters = append(s.OtherVoters, name(node))
	}
	slices.Sort(s.OtherVoters)
	return s
}

// lookAround lists the other nodes in the report, and probes their addresses to see whether they may still be running.
func (r *Recovery) lookAround(ctx context.Context, nodes map[string]*internalv1.NodeRecord) {
	for id, node := range nodes {
		if id != r.report.NodeID && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			r.report.Others = append(r.report.Others, Other{Name: node.GetName(), NodeID: id, Address: node.GetPeerAddress()})
		}
	}
	slices.SortFunc(r.report.Others, func(a, b Other) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.NodeID, b.NodeID)) })
	dial := r.cfg.Dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	var asking sync.WaitGroup
	for i := range r.report.Others {
		asking.Go(func() {
			other := &r.report.Others[i]
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			if conn, err := dial(ctx, "tcp", other.Address); err == nil {
				other.Answers = true
				_ = conn.Close() // nothing was sent, so a close error is irrelevant
			}
		})
	}
	asking.Wait()
}

// catalog opens the catalog stored in the local replica of the system shard.
func (r *Recovery) catalog(host catalog.Host) (*catalog.Catalog, error) {
	return catalog.New(host, cluster.NewDirectory(""), catalog.Config{}, time.Now, r.cfg.Log)
}

// present serves every query as a serializable read from the local replica, because there is no quorum for a linearizable read.
type present struct{ *host.Host }

// Query implements catalog.Host.
func (p present) Query(ctx context.Context, id shards.ShardID, ns tenancy.NamespaceID, _ shards.Consistency, request proto.Message) (proto.Message, error) {
	return p.Host.Query(ctx, id, ns, shards.Serializable, request)
}

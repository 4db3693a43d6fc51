package repair

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
)

// Config connects a Repairer to its node. Many fields are functions, because repairs begin while the node is still starting.
type Config struct {
	Dir func() *datadir.Dir
	// Host returns nil until the Raft engine has started, and on a gateway-only node.
	Host        func() *host.Host
	HostConfig  func() host.Config
	StoreConfig func() store.Config
	// IsOnlyNode reports whether no other node can have the data.
	IsOnlyNode func() bool

	Directory *cluster.Directory
	Log       *slog.Logger
	// AcceptOlderCopy is set if the operator trusts the node's outdated replicas again.
	AcceptOlderCopy bool
}

// A Repairer tracks and repairs the damage on one node.
type Repairer struct {
	// Damaged lists the replicas that have lost their Raft logs.
	Damaged DamagedReplicas

	cfg Config
	// repairableLogs are damaged Raft logs, until RepairLogs has run.
	repairableLogs []*host.DamagedLog
	// blocked is why the damaged store is being kept, or nil.
	blocked atomic.Pointer[string]
	// rebuilding is set from step 3 of a rebuild until the end of step 4.
	rebuilding atomic.Bool
}

// New creates a Repairer.
func New(cfg Config) *Repairer { return &Repairer{cfg: cfg} }

// OpenStore opens the node's store. If the store is damaged and other nodes may have the data, it returns a placeholder.
func (rp *Repairer) OpenStore() (*store.Store, error) {
	if err := rp.cfg.Dir().CheckState(); err != nil && rp.cfg.IsOnlyNode() { // otherwise it is rebuilt like a missing database
		return nil, err
	}
	rp.rebuilding.Store(store.HasQuarantined(rp.cfg.StoreConfig()))
	st, err := store.Open(rp.cfg.StoreConfig())
	if damage, ok := errors.AsType[*store.DamagedError](err); ok && !rp.cfg.IsOnlyNode() {
		if err = rp.verifyReplicas(nil, store.Stored{}); err == nil { // the engine cannot start on a damaged log
			st, err = store.OpenPlaceholder(damage)
		}
	}
	return st, err
}

// IsBlocked reports whether the store is damaged and cannot be rebuilt yet.
func (rp *Repairer) IsBlocked() bool { return rp.blocked.Load() != nil }

// StoreProblem describes the damage and the state of its repair, or is "" if the store is healthy.
func (rp *Repairer) StoreProblem() string {
	if rp.cfg.Host() == nil {
		return ""
	}
	if damage := rp.cfg.Host().Store().Damage(); damage != nil {
		next := "The other replicas are being verified"
		if blocked := rp.blocked.Load(); blocked != nil {
			next = "The rebuild is blocked: " + *blocked
		}
		return fmt.Sprintf("the store is damaged: %s: %s. %s", damage.File, damage.Reason, next)
	}
	if rp.rebuilding.Load() {
		return "the store was damaged, and is being rebuilt from the other nodes"
	}
	return ""
}

// DataProblem describes damage to the store or a mismatch of rows, for the console and `flotilla placement status`.
func (rp *Repairer) DataProblem() string {
	problem := rp.StoreProblem()
	if err := rp.cfg.Host().RowsDiffer(); problem == "" && err != nil {
		return err.Error()
	}
	return problem
}

// Collectors returns the metrics of damage.
func (rp *Repairer) Collectors() []prometheus.Collector {
	storeDamaged := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "flotilla_store_damaged", Help: "1 from when damage is found in the node's store until the store has been rebuilt.",
	}, func() float64 {
		if rp.StoreProblem() != "" {
			return 1
		}
		return 0
	})
	return []prometheus.Collector{rp.Damaged.gauge(), storeDamaged}
}

func (rp *Repairer) id() string { return rp.cfg.Dir().Identity().NodeID }

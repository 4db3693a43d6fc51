package backup

import (
	"context"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/clock"
)

// A Policy has the whole cluster backed up by itself.
type Policy struct {
	// Every is how much time lies between two backups.
	Every time.Duration
	// Keep says which backups are kept when there is a new one. No rule keeps all.
	Keep Rules
	// Open opens the place, if the carrier has none: it may not be there yet when a node starts.
	Open func(ctx context.Context) (Place, error)
}

const (
	// keeperLook is how often it is looked whether a backup is due, and whether it is still this node's to make.
	keeperLook = time.Second
	// keeperAgain is how long it takes at most until a backup is tried again that has failed.
	keeperAgain = 15 * time.Minute
)

// A Keeper backs the cluster up on the one node whose turn it is. When the last backup was made stands at the place alone, so any node
// goes on with what another one has begun.
type Keeper struct {
	carrier *Carrier
	policy  Policy
	// turn reports whether it is this node's turn.
	turn func() bool
	now  func() time.Time
	log  *slog.Logger

	// last is the moment of the newest backup in milliseconds since 1970, 0 while it is not known here.
	last     atomic.Int64
	failures prometheus.Counter
}

// NewKeeper makes a keeper, and tells of it in metrics.
func NewKeeper(carrier *Carrier, policy Policy, turn func() bool, now func() time.Time, metrics prometheus.Registerer, log *slog.Logger) *Keeper {
	k := &Keeper{carrier: carrier, policy: policy, turn: turn, now: now, log: log, failures: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "flotilla_backup_failures_total", Help: "Cluster backups by this node that failed or were incomplete.",
	})}
	metrics.MustRegister(k.failures, k)
	return k
}

//nolint:gochecknoglobals // a constant in all but its type
var ageDesc = prometheus.NewDesc("flotilla_backup_age_seconds",
	"Age of the newest cluster backup, or +Inf if there is none. Reported only by the node that takes backups.", nil, nil)

// Describe implements prometheus.Collector.
func (*Keeper) Describe(descs chan<- *prometheus.Desc) { descs <- ageDesc }

// Collect implements prometheus.Collector.
func (k *Keeper) Collect(metrics chan<- prometheus.Metric) {
	if !k.turn() {
		return
	}
	age := math.Inf(1)
	if last := k.last.Load(); last > 0 {
		age = k.now().Sub(time.UnixMilli(last)).Seconds()
	}
	metrics <- prometheus.MustNewConstMetric(ageDesc, prometheus.GaugeValue, age)
}

// Run makes backups when they are due, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	tick := time.NewTicker(keeperLook)
	defer tick.Stop()
	var again time.Time // not before it is the next one tried
	for failed := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		switch {
		case !k.turn():
			k.last.Store(0)
			failed, again = 0, time.Time{}
			continue
		case time.Now().Before(again):
			continue
		}
		if err := k.look(ctx); ctx.Err() == nil && k.turn() && err != nil {
			k.failures.Inc()
			again = time.Now().Add(min(keeperLook<<min(failed, 20), keeperAgain))
			failed++
			k.log.Warn("cluster backup failed", "err", err, "again", again)
			continue
		}
		failed = 0
	}
}

// look makes a backup if one is due.
func (k *Keeper) look(ctx context.Context) error {
	if k.carrier.Place == nil {
		place, err := k.policy.Open(ctx)
		if err != nil {
			return err
		}
		k.carrier.Place = place
	}
	if k.last.Load() == 0 {
		last, err := k.carrier.lastOfCluster(ctx)
		if err != nil {
			return err
		}
		if last != nil {
			k.last.Store(last.Time.UnixMilli())
		}
	}
	if k.now().Before(time.UnixMilli(k.last.Load()).Add(k.policy.Every)) {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go k.watchTurn(ctx, cancel)
	began := k.now()
	made, _, err := k.carrier.SaveCluster(ctx, true)
	if err != nil {
		return err
	}
	k.last.Store(made.Time.UnixMilli())
	k.log.Info("cluster backup completed", "folder", made.Folder, "took", k.now().Sub(began))
	if len(made.Missing) > 0 {
		k.failures.Inc()
		k.log.Warn("cluster backup is incomplete", "folder", made.Folder, "missing", made.Missing)
	}
	if err := k.prune(ctx, made.Cluster()); err != nil && ctx.Err() == nil {
		k.log.Warn("pruning old backups failed, and will be retried after the next backup", "err", err)
	}
	return nil
}

// prune removes the backups of a cluster that the policy does not keep.
func (k *Keeper) prune(ctx context.Context, cluster string) error {
	rules := k.policy.Keep
	if rules == (Rules{}) {
		return nil
	}
	rules.Cluster = cluster
	plan, err := PlanPrune(ctx, k.carrier.Place, rules, k.now())
	if err != nil {
		return err
	}
	return Prune(ctx, k.carrier.Place, plan, func(uint64, uint64, string) {})
}

// lastOfCluster is the newest set of the cluster that is backed up, and no other one's; nil if there is none.
func (c *Carrier) lastOfCluster(ctx context.Context) (*Found, error) {
	cluster, err := c.clusterID(ctx)
	if err != nil {
		return nil, err
	}
	folders, err := foldersByName(ctx, c.Place)
	if err != nil {
		return nil, err
	}
	return c.newest(ctx, folders[clusterName], cluster)
}

// watchTurn ends what is done when it is another node's turn.
func (k *Keeper) watchTurn(ctx context.Context, end context.CancelFunc) {
	for range clock.Every(ctx, keeperLook) {
		if !k.turn() {
			end()
			return
		}
	}
}

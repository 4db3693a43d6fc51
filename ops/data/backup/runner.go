package backup

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A Policy configures automatic cluster backups.
type Policy struct {
	// Every is the interval between backups.
	Every time.Duration
	// Keep is applied after each backup. The zero value keeps all backups.
	Keep Rules
	// Time, if set, defers pruning while the time is unconfirmed.
	Time *clustertime.Clock
	// Open opens the location if the Copier has none. The location may be unavailable when a node starts.
	Open func(ctx context.Context) (Place, error)
	// Catalog, if set, shares what is known about the location with the other nodes, under its Address.
	Catalog Catalog
	Address string
}

const (
	// pollInterval is how often a Runner checks whether a backup is due, and whether its node still leads.
	pollInterval = time.Second
	// backoffMax is the longest delay before a failed backup is retried.
	backoffMax = 15 * time.Minute
	// lostBackoffMax replaces backoffMax while a directory is not mounted, which is cheap to check.
	lostBackoffMax = 30 * time.Second
)

// A Runner takes periodic cluster backups while its node is the leader. It reads the time of the last backup
// from the backup location, so any node can take over.
type Runner struct {
	copier *Copier
	policy Policy
	// leads reports whether this node is responsible for backups.
	leads func() bool
	now   func() time.Time
	log   *slog.Logger

	// last is the time of the newest backup in Unix milliseconds, or 0 if unknown.
	last atomic.Int64
	// protected is the time before which all changes are backed up, in the same form. It is valid while last is not 0.
	protected atomic.Int64
	failures  prometheus.Counter
	// failing is set from a failed or incomplete backup until the next complete one.
	failing atomic.Bool
	// omitted lists the omissions of the previous backup, so that they are not logged after every backup.
	omitted []Omission

	// unstored has this node's changes to the location's record that the catalog lacks.
	unstored *internalv1.BackupLocationRecord
	// pruneAt is when to prune even if no backup is due, or zero. cluster is the ID of the cluster then.
	pruneAt time.Time
	cluster string
	// leading is when this node became responsible, and active is when its running attempt last made progress. Each can be nil.
	leading, active atomic.Pointer[time.Time]
	// See RunnerState.
	pruneFailing, lost, encrypted atomic.Bool
}

// NewRunner creates a Runner and registers its metrics.
func NewRunner(copier *Copier, policy Policy, leads func() bool, now func() time.Time, metrics prometheus.Registerer, log *slog.Logger) *Runner {
	dated := *copier
	dated.clock, dated.automatic = now, true
	r := &Runner{copier: &dated, policy: policy, leads: leads, now: now, log: log, failures: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "flotilla_backup_failures_total", Help: "Cluster backups by this node that failed or were incomplete.",
	})}
	dated.Progress = func(uint64, uint64, string) { r.noteProgress() }
	r.unstored = &internalv1.BackupLocationRecord{}
	for _, key := range copier.Keys.To {
		r.unstored.EncryptTo = append(r.unstored.EncryptTo, fmt.Sprint(key))
	}
	r.encrypted.Store(len(copier.Keys.To) > 0)
	metrics.MustRegister(r.failures, r)
	return r
}

//nolint:gochecknoglobals // effectively a constant
var ageDesc = prometheus.NewDesc("flotilla_backup_age_seconds",
	"Time since all namespaces were last backed up, or +Inf if they never were. Reported only by the node that takes backups.", nil, nil)

// Describe implements prometheus.Collector.
func (*Runner) Describe(descs chan<- *prometheus.Desc) { descs <- ageDesc }

// Collect implements prometheus.Collector.
func (r *Runner) Collect(metrics chan<- prometheus.Metric) {
	state := r.State()
	if !state.Responsible {
		return
	}
	age := math.Inf(1)
	if state.HasBackup {
		age = state.Age.Seconds()
	}
	metrics <- prometheus.MustNewConstMetric(ageDesc, prometheus.GaugeValue, age)
}

// RunnerState describes a Runner's progress.
type RunnerState struct {
	// Encrypted is set if this node has public keys, or has found that the location's backups are encrypted.
	Encrypted bool
	// Responsible is set while this node takes the backups. The fields below are only meaningful then.
	Responsible bool
	// Failing is set if the last attempt failed or was incomplete.
	Failing bool
	// Age is the time since all namespaces were last backed up, if HasBackup is set.
	Age       time.Duration
	HasBackup bool
	// Waiting is how long this node has been responsible, unless HasBackup is set.
	Waiting time.Duration
	// Stalled is how long the running backup or prune has made no progress.
	Stalled time.Duration
	// PruneFailing is set if the last prune failed.
	PruneFailing bool
	// LocationLost is set if the directory no longer has the cluster's recent backups.
	LocationLost bool
}

// State returns the Runner's progress. It does not access the backup location.
func (r *Runner) State() RunnerState {
	state := RunnerState{
		Encrypted: r.encrypted.Load(), Responsible: r.leads(), Failing: r.failing.Load(), PruneFailing: r.pruneFailing.Load(), LocationLost: r.lost.Load(),
	}
	if last := min(r.last.Load(), r.protected.Load()); last > 0 && !inFuture(time.UnixMilli(last), r.now()) {
		state.Age, state.HasBackup = max(r.now().Sub(time.UnixMilli(last)), 0), true
	} else if since := r.leading.Load(); since != nil {
		state.Waiting = time.Since(*since)
	}
	if since := r.active.Load(); since != nil {
		state.Stalled = time.Since(*since)
	}
	return state
}

// Run takes backups when they are due, until ctx is done.
func (r *Runner) Run(ctx context.Context) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	var again time.Time // the earliest time for the next attempt
	for failed := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		switch r.store(ctx); {
		case !r.leads():
			r.stepDown()
			failed, again = 0, time.Time{}
			continue
		case time.Now().Before(again):
			continue
		}
		if err := r.attempt(ctx); err != nil {
			backoff := pacing.Backoff{First: pollInterval, Max: backoffMax}
			if r.lost.Load() {
				backoff.Max = lostBackoffMax
			}
			again = time.Now().Add(backoff.Delay(failed))
			failed++
			r.log.Warn("cluster backup failed", "err", err, "again", again)
			continue
		}
		failed = 0
	}
}

// stepDown forgets what another node may change while it leads.
func (r *Runner) stepDown() {
	r.last.Store(0)
	r.leading.Store(nil)
	r.failing.Store(false)
	r.pruneFailing.Store(false)
	r.lost.Store(false)
	r.pruneAt = time.Time{}
}

func (r *Runner) noteProgress() { r.active.Store(new(time.Now())) }

// attempt calls backUpIfDue, and counts a failure. It is not a failure if the node stops or no longer leads.
func (r *Runner) attempt(ctx context.Context) error {
	r.leading.CompareAndSwap(nil, new(time.Now()))
	r.noteProgress()
	defer r.active.Store(nil)
	if err := r.backUpIfDue(ctx); ctx.Err() == nil && r.leads() && err != nil {
		r.failing.Store(true)
		r.failures.Inc()
		return err
	}
	return nil
}

// backUpIfDue takes a backup if the interval has passed, and then prunes.
func (r *Runner) backUpIfDue(ctx context.Context) error {
	if r.copier.Place == nil {
		place, err := r.policy.Open(ctx)
		if err != nil {
			return err
		}
		r.copier.Place = place
	}
	if inFuture(time.UnixMilli(r.last.Load()), r.now()) {
		r.last.Store(0)
	}
	if r.last.Load() == 0 {
		if err := r.takeOver(ctx); err != nil {
			return err
		}
	}
	due := !r.now().Before(time.UnixMilli(r.last.Load()).Add(r.policy.Every))
	if !due && (r.pruneAt.IsZero() || time.Now().Before(r.pruneAt)) {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go r.watchLeadership(ctx, cancel)
	if due {
		if err := r.backUp(ctx); err != nil {
			return err
		}
	}
	err := r.prune(ctx)
	if ctx.Err() != nil {
		return nil // the next leader prunes
	}
	r.pruneAt = time.Time{}
	if r.pruneFailing.Store(err != nil); err != nil {
		r.pruneAt = time.Now().Add(backoffMax)
		r.log.Warn("pruning old backups failed, and will be retried", "err", err)
	}
	return nil
}

// takeOver continues from the last backup in the location. It schedules a prune, because the previous leader's may have failed.
func (r *Runner) takeOver(ctx context.Context) error {
	record, err := r.record(ctx)
	if err != nil {
		return err
	}
	recent, err := r.checkLocation(ctx, record)
	if err != nil {
		return err
	}
	last, err := r.copier.lastOfCluster(ctx)
	if last != nil {
		r.setLast(last)
		r.remember(ctx, recent, last.Folder)
		r.pruneAt = time.Now()
	}
	return err
}

func (r *Runner) backUp(ctx context.Context) error {
	copier, recent, err := r.nextCopier(ctx)
	if err != nil {
		return err
	}
	began := r.now()
	made, _, err := copier.SaveCluster(ctx, true)
	if err != nil {
		return err
	}
	r.setLast(made)
	r.remember(ctx, recent, made.Folder)
	r.log.Info("cluster backup completed", "folder", made.Folder, "took", r.now().Sub(began))
	if omitted := made.Omissions(); !slices.Equal(omitted, r.omitted) {
		if r.omitted = omitted; len(omitted) > 0 {
			r.log.Warn("cluster backups omit data that a restore in a new cluster needs", "omitted", omitted,
				"advice", "secrets require --root-key-file or --backup-encrypt-to, sessions require --backup-encrypt-to, and both require feature level 11")
		}
	}
	if len(made.Failed()) > 0 {
		r.failures.Inc()
		r.log.Warn("cluster backup is incomplete", "folder", made.Folder, "missing", made.Missing, "stale", made.Stale)
	}
	return nil
}

func (r *Runner) setLast(set *Found) {
	r.protected.Store(set.protectedUntil().UnixMilli())
	r.last.Store(set.Time.UnixMilli())
	r.failing.Store(len(set.Failed()) > 0)
	r.cluster = set.Cluster()
}

// prune removes the cluster's backups that the policy does not keep.
func (r *Runner) prune(ctx context.Context) error {
	rules := r.policy.Keep
	if rules == (Rules{}) {
		return nil
	}
	rules.Cluster = r.cluster
	plan, err := planPrune(ctx, r.copier.Place, rules, r.now(), r.policy.Time)
	if err != nil {
		return err
	}
	return Prune(ctx, r.copier.Place, plan, r.copier.Progress)
}

// lastOfCluster returns this cluster's newest set, or nil. It ignores the sets of other clusters.
func (c *Copier) lastOfCluster(ctx context.Context) (*Found, error) {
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

// watchLeadership calls end when this node stops leading.
func (r *Runner) watchLeadership(ctx context.Context, end context.CancelFunc) {
	for range pacing.Every(ctx, pollInterval) {
		if !r.leads() {
			end()
			return
		}
	}
}

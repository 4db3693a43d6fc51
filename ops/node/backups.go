package node

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/gateway/services/admin"
	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/ops/data/buckets"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// Backups configures automatic backups of the whole cluster.
type Backups struct {
	// To is the backup location. If it is empty, automatic backups are off.
	To string
	// Every is the interval between backups. Default 1 h.
	Every time.Duration
	// KeepWithin is the retention period; 0 keeps backups forever.
	KeepWithin time.Duration
	// LockFor is how long backups are protected from deletion; 0 means no lock.
	LockFor time.Duration
	// Rate limits the bytes copied per second; 0 means no limit.
	Rate backup.Rate
	// EncryptTo lists age public keys, or files that contain them: see backup.ReadRecipients.
	EncryptTo []string
}

// newBackupTask returns a task that takes backups while this node leads the system shard, so that only one node
// does at a time. An unavailable backup location does not prevent the node from starting.
func newBackupTask(n *localNode, replicas *host.Host, cat backup.Catalog, api admin.Config, check *selfCheck) (run func(context.Context) error, err error) {
	cfg := n.cfg.Backups
	address, err := backup.ParseAddress(cfg.To)
	if err != nil {
		return nil, fmt.Errorf("--backup-to: %w", err)
	}
	if err := backup.CheckLock(address, cfg.LockFor); err != nil {
		return nil, fmt.Errorf("--backup-lock-for: %w", err)
	}
	copier := &backup.Copier{Limit: cfg.Rate.Limiter(), Trouble: func(err error) { n.log.Warn("a cluster backup ran into a problem", "err", err) }}
	if copier.Keys.To, err = backup.ReadRecipients(cfg.EncryptTo); err != nil {
		return nil, fmt.Errorf("--backup-encrypt-to: %w", err)
	}
	if copier.Cluster, err = asOperator(api, "backups"); err != nil {
		return nil, err
	}
	leads := func() bool {
		node, _ := replicas.Leader(shards.SystemShard)
		return node == n.id()
	}
	policy := backup.Policy{Every: cfg.Every, Keep: backup.Rules{Within: cfg.KeepWithin}, Time: n.clusterTime, Open: func(ctx context.Context) (backup.Place, error) {
		return backup.OpenLockedPlace(ctx, address, cfg.LockFor)
	}}
	policy.Catalog, policy.Address = cat, address.String()
	n.metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "flotilla_backup_interval_seconds", Help: "Interval between cluster backups, set by --backup-every.",
	}, cfg.Every.Seconds))
	scheduler := backup.NewRunner(copier, policy, leads, n.clusterTime.Now, n.metrics, n.log)
	check.backups.Store(scheduler)
	return func(ctx context.Context) error {
		ctx = buckets.WithProgress(ctx, func(line string) { n.log.Info("backups are waiting for a build", "progress", line) })
		if address.InBucket() { // report a missing binary now, before this node becomes the leader
			if _, err := buckets.Program(ctx); err != nil && ctx.Err() == nil {
				n.log.Error("this node cannot back up the cluster", "err", err)
			}
		}
		return scheduler.Run(ctx)
	}, nil
}

// backupHealth converts the state of automatic backups to this node's part of the cluster status.
func backupHealth(state backup.RunnerState, cfg Backups) *internalv1.BackupHealth {
	health := &internalv1.BackupHealth{
		Responsible: state.Responsible, Failing: state.Failing, IntervalMs: cfg.Every.Milliseconds(), AgeMs: -1,
		WaitingMs: state.Waiting.Milliseconds(), StalledMs: state.Stalled.Milliseconds(), PruneFailing: state.PruneFailing,
		LocationLost: state.LocationLost, Encrypted: state.Encrypted, LacksKeys: len(cfg.EncryptTo) == 0,
	}
	if state.HasBackup {
		health.AgeMs = state.Age.Milliseconds()
	}
	return health
}

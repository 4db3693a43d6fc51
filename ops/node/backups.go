package node

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/gateway/admin"
	"github.com/flotillakv/flotilla/ops/backup"
	"github.com/flotillakv/flotilla/ops/buckets"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// Backups has the whole cluster be backed up by itself.
type Backups struct {
	// To is the address of the place; empty makes none.
	To string
	// Every is how much time lies between two. Default 1 h.
	Every time.Duration
	// KeepWithin is for how long they are kept; 0 is for ever.
	KeepWithin time.Duration
	// LockFor is how long nobody can delete them; 0 means no lock.
	LockFor time.Duration
	// Rate is how many bytes a second they copy at most; 0 is as many as can be.
	Rate backup.Rate
	// EncryptTo are public keys of age, or files with some: see backup.ReadRecipients.
	EncryptTo []string
}

// newBackupTask makes backups while this node leads the system shard, so one node at a time does. A place that cannot be had now keeps no node
// from starting.
func newBackupTask(n *localNode, replicas *host.Host, api admin.Config) (run func(context.Context) error, err error) {
	cfg := n.cfg.Backups
	address, err := backup.ParseAddress(cfg.To)
	if err != nil {
		return nil, fmt.Errorf("--backup-to: %w", err)
	}
	if err := backup.CheckLock(address, cfg.LockFor); err != nil {
		return nil, fmt.Errorf("--backup-lock-for: %w", err)
	}
	carrier := &backup.Carrier{Limit: cfg.Rate.Limiter(), Trouble: func(err error) { n.log.Warn("a backup of the cluster does not go on as it should", "err", err) }}
	if carrier.Keys.To, err = backup.ReadRecipients(cfg.EncryptTo); err != nil {
		return nil, fmt.Errorf("--backup-encrypt-to: %w", err)
	}
	if carrier.Cluster, err = asOperator(api, "backups"); err != nil {
		return nil, err
	}
	leads := func() bool {
		node, _ := replicas.Leader(shards.SystemShard)
		return node == n.id()
	}
	policy := backup.Policy{Every: cfg.Every, Keep: backup.Rules{Within: cfg.KeepWithin}, Open: func(ctx context.Context) (backup.Place, error) {
		return backup.OpenLockedPlace(ctx, address, cfg.LockFor)
	}}
	n.metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "flotilla_backup_interval_seconds", Help: "Time between two backups of the whole cluster: --backup-every.",
	}, cfg.Every.Seconds))
	keeper := backup.NewKeeper(carrier, policy, leads, n.cfg.System.Now, n.metrics, n.log)
	return func(ctx context.Context) error {
		ctx = buckets.WithProgress(ctx, func(line string) { n.log.Info("backups wait for a build", "progress", line) })
		if address.InBucket() { // a node that lacks the program says so now, and not only once its turn has come
			if _, err := buckets.Program(ctx); err != nil && ctx.Err() == nil {
				n.log.Error("this node cannot back the cluster up", "err", err)
			}
		}
		return keeper.Run(ctx)
	}, nil
}

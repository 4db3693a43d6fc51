package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/ops/data/setaside"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

const (
	// testReadTimeout is how long a replica has to prove that it is up to date. testReadRetry bridges a change of leader.
	testReadTimeout = 1500 * time.Millisecond
	testReadRetry   = 100 * time.Millisecond
	// fileChecksMax limits the goroutines that a hung disk can block.
	fileChecksMax = 32
)

// selfCheck produces this node's part of the cluster status.
type selfCheck struct {
	*localNode
	certs   *certificates
	storage *storage
	health  *health
	restart *restartCheck

	backups    atomic.Pointer[backup.Runner] // nil without automatic backups
	fileChecks atomic.Int32
}

// report takes at most testReadTimeout.
func (c *selfCheck) report(ctx context.Context) *internalv1.NodeHealth {
	received := c.cfg.System.Now()
	ctx, cancel := context.WithTimeout(ctx, testReadTimeout)
	defer cancel()
	report := c.checkFiles(ctx)
	if c.storage.host != nil {
		c.checkReplicas(ctx, c.storage.host, report)
	}
	if !c.health.serving.Load() {
		report.Activity = "starting or stopping"
	}
	report.Restrained = c.totals.Load().Report().Named
	fault, backoff := c.health.peers.links.Unreliable()
	report.Fault, report.BackoffMs = string(fault), backoff.Milliseconds()
	if runner := c.backups.Load(); runner != nil {
		report.Backup = backupHealth(runner.State(), c.cfg.Backups)
	}
	report.ReceivedMs, report.RespondedMs = received.UnixMilli(), c.cfg.System.Now().UnixMilli()
	return report
}

// checkFiles calls readFiles in the background, because file system calls cannot be canceled.
func (c *selfCheck) checkFiles(ctx context.Context) *internalv1.NodeHealth {
	done := make(chan *internalv1.NodeHealth, 1)
	go func() {
		defer c.fileChecks.Add(-1)
		if c.fileChecks.Add(1) <= fileChecksMax {
			done <- c.readFiles()
		}
	}()
	select {
	case report := <-done:
		return report
	case <-ctx.Done():
		return &internalv1.NodeHealth{HungDisk: true}
	}
}

func (c *selfCheck) readFiles() *internalv1.NodeHealth {
	report := &internalv1.NodeHealth{RestartObstacle: c.restart.obstacle()}
	if usage, err := c.cfg.System.FS.GetDiskUsage(c.dir.Path()); err == nil && c.cfg.hosts() {
		reserved := min(usage.AvailBytes, c.cfg.Disk.WithDefaults().LowBytes)
		report.DiskUsableBytes, report.DiskSizeBytes = usage.AvailBytes-reserved, usage.TotalBytes
	}
	if replicas, err := setaside.List(c.dir.Path()); err == nil {
		report.SetAside = uint32(len(replicas))
	}
	for i, cert := range c.certs.loaded {
		if end := cert.identity.Ends().UnixMilli(); i == 0 || end < report.GetCertificateEndMs() {
			report.CertificateEndMs = end
		}
	}
	return report
}

func (c *selfCheck) checkReplicas(ctx context.Context, replicas *host.Host, report *internalv1.NodeHealth) {
	var current sync.Map
	var reads sync.WaitGroup
	for _, s := range replicas.Replicas() {
		if s.HaltedAt == nil && !s.ShardHalted {
			reads.Go(func() {
				if succeeds(ctx, func() error {
					return replicas.Read(ctx, s.Shard, shards.Linearizable, func(*host.View) error { return nil })
				}) {
					current.Store(s.Shard, s.Replica)
				}
			})
		}
	}
	reads.Wait()
	for _, s := range replicas.Replicas() {
		tested, _ := current.Load(s.Shard)
		report.Replicas = append(report.Replicas, &internalv1.ReplicaHealth{
			Shard: uint64(s.Shard), Replica: s.Replica, Current: tested == s.Replica, Leads: s.Leader == s.Replica, Halted: s.HaltedAt != nil,
			Differs: s.RowsDiffer || s.Verdict != shards.VerdictAgrees, Quarantined: uint32(s.Quarantined),
		})
	}
	report.ReadOnly, report.Waiting = replicas.ReadOnly(), c.health.rollback.IsWaiting()
	report.SlowDisk, report.HungDisk = replicas.HasRepeatedSlowWrites(), report.GetHungDisk() || replicas.Stalled() != nil
	if report.Damage = c.storage.repair.StoreProblem(); report.GetDamage() == "" && c.storage.repair.Damaged.Err() != nil {
		report.Damage = "the Raft log is damaged or missing"
	}
}

// succeeds retries a test read until ctx is done.
func succeeds(ctx context.Context, read func() error) bool {
	for range pacing.Every(ctx, testReadRetry) {
		if read() == nil {
			return true
		}
	}
	return false
}

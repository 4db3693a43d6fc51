package placement

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
)

const (
	// liveTTL is the minimum TTL of a liveness lease. It is long enough for the lease to survive three failed renewals.
	liveTTL      = 10 * time.Second
	liveEvery    = 3 * time.Second
	liveRetry    = 500 * time.Millisecond
	liveEndAfter = time.Second
)

// Signs stores the nodes' liveness leases and keys. It is implemented by the catalog.
type Signs interface {
	GrantLiveLease(ctx context.Context, ttl time.Duration) (lease int64, err error)
	KeepLive(ctx context.Context, lease int64) (kept bool, err error)
	ShowLive(ctx context.Context, node, boot string, lease int64) error
	EndLive(ctx context.Context, lease int64) error
}

// Self identifies a node.
type Self struct {
	// ClusterID identifies the node's cluster.
	ClusterID string
	// NodeID identifies the node across restarts.
	NodeID string
	// BootID identifies the current process.
	BootID string
}

// Life maintains the node's liveness lease and key. It can write the key only after the node has joined the cluster, because
// until then the node's record is missing or has the boot ID of the previous process.
type Life struct {
	signs   Signs
	self    Self
	onClone func(error)
	log     *slog.Logger
	ttl     time.Duration
}

// NewLife returns a Life. It calls onClone once if another process joins with this node's identity, in which case this process
// must stop.
func NewLife(signs Signs, self Self, onClone func(error), log *slog.Logger) *Life {
	return &Life{signs: signs, self: self, onClone: onClone, log: log, ttl: liveTTL}
}

// WithElectionTimeout lengthens the liveness lease in proportion to the Raft election timeout, which is higher in clusters that
// are configured for slow disks. It must be called before Run.
func (l *Life) WithElectionTimeout(timeout time.Duration) *Life {
	l.ttl = max(liveTTL, 5*timeout)
	return l
}

// Run publishes the liveness key and renews its lease until ctx is done. It then revokes the lease, so that the other nodes
// notice the shutdown immediately.
func (l *Life) Run(ctx context.Context) error {
	var lease int64 // 0 while the node has no lease
	joined, failing := false, false
	for ctx.Err() == nil {
		var err error
		began := time.Now()
		lease, err = l.renew(ctx, lease)
		joined = joined || err == nil
		if joined && errors.As(err, new(*cluster.ClonedError)) {
			l.onClone(err)
			return nil
		}

		switch failed := err != nil && ctx.Err() == nil; {
		case failed && !failing:
			l.log.Warn("cannot renew the liveness lease", "err", err)
			failing = true
		case !failed && failing:
			l.log.Info("liveness lease renewal recovered")
			failing = false
		}

		wait := max(liveEvery-time.Since(began), liveRetry)
		if err != nil {
			wait = liveRetry
		}
		// Jitter keeps the nodes from renewing at the same time.
		pacing.Sleep(ctx, wait-wait/4+pacing.FullJitter(wait/4))
	}

	if lease == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), liveEndAfter)
	defer cancel()

	if err := l.signs.EndLive(ctx, lease); err != nil {
		l.log.Info("cannot revoke the liveness lease, leaving it to expire", "err", err)
	}
	return nil
}

// renew renews the lease, or grants a new one if it has expired, and attaches the liveness key to it. It returns the lease.
func (l *Life) renew(ctx context.Context, lease int64) (int64, error) {
	// Renewing or granting the lease gets only a small part of the overall timeout, because on slow disks the reads in ShowLive
	// need most of the time.
	ctx, cancel := context.WithTimeout(ctx, l.ttl*8/10)
	defer cancel()
	writing, cancelWrite := context.WithTimeout(ctx, l.ttl*3/10)
	defer cancelWrite()
	if lease != 0 {
		kept, err := l.signs.KeepLive(writing, lease)
		if err != nil {
			return lease, err
		}
		if !kept {
			lease = 0
		}
	}
	if lease == 0 {
		granted, err := l.signs.GrantLiveLease(writing, l.ttl)
		if err != nil {
			return 0, err
		}
		lease = granted
	}
	return lease, l.signs.ShowLive(ctx, l.self.NodeID, l.self.BootID, lease)
}

package intercept

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	// The time between two records for a key is keyUseEveryPerKey for each key that the node has seen, within these bounds. A node
	// with many keys therefore does not flood the system shard.
	keyUseEveryMin, keyUseEveryMax = time.Minute, 10 * time.Minute
	keyUseEveryPerKey              = 60 * time.Millisecond
	// keysNotedMax limits the cache of recorded keys. An evicted key is just recorded more often.
	keysNotedMax = 100_000
	// keyUsesWaiting limits the pending records. A dropped record is retried on the key's next use.
	keyUsesWaiting = 10_000
	// keyUsesWriteEvery is how often notes are written.
	keyUsesWriteEvery = 5 * time.Second
	// keyUsesTimeout bounds one write.
	keyUsesTimeout = 10 * time.Second
	// keyUsesOfWrite limits the records per write.
	keyUsesOfWrite = 500
)

// Ledger keeps when API keys were used; it is the catalog.
type Ledger interface {
	NoteKeyUses(ctx context.Context, ids []string, at time.Time) error
}

// KeyUses records when API keys are used. Safe for concurrent use.
type KeyUses struct {
	ledger Ledger
	now    func() time.Time
	log    *slog.Logger

	mu sync.Mutex
	// noted holds each key's last recorded use.
	noted   *simplelru.LRU[string, time.Time]
	waiting []string
}

// NewKeyUses returns a KeyUses. Run stores its records.
func NewKeyUses(ledger Ledger, now func() time.Time, log *slog.Logger) *KeyUses {
	noted, _ := simplelru.NewLRU[string, time.Time](keysNotedMax, nil) // it fails for a size of 0 alone
	return &KeyUses{ledger: ledger, now: now, log: log, noted: noted}
}

// note notes that a key is used now.
func (u *KeyUses) note(id string) {
	now := u.now()
	u.mu.Lock()
	defer u.mu.Unlock()
	every := min(max(time.Duration(u.noted.Len())*keyUseEveryPerKey, keyUseEveryMin), keyUseEveryMax)
	if at, ok := u.noted.Get(id); ok && now.Sub(at) < every {
		return
	}
	if len(u.waiting) < keyUsesWaiting {
		u.noted.Add(id, now)
		u.waiting = append(u.waiting, id)
	}
}

// Run stores the records until ctx is done.
func (u *KeyUses) Run(ctx context.Context) error {
	ticker := time.NewTicker(keyUsesWriteEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			u.write(ctx)
		}
	}
}

// write stores all pending records. Failed records are retried on each key's next use.
func (u *KeyUses) write(ctx context.Context) {
	u.mu.Lock()
	ids := u.waiting
	u.waiting = nil
	u.mu.Unlock()
	for part := range slices.Chunk(ids, keyUsesOfWrite) {
		err := u.writeSome(ctx, part)
		if err == nil {
			continue
		}
		u.log.Debug("failed to record API key usage", "keys", len(part), "err", err)
		u.mu.Lock()
		for _, id := range part {
			u.noted.Remove(id)
		}
		u.mu.Unlock()
	}
}

func (u *KeyUses) writeSome(ctx context.Context, ids []string) error {
	ctx, cancel := context.WithTimeout(ctx, keyUsesTimeout)
	defer cancel()
	return u.ledger.NoteKeyUses(ctx, ids, u.now())
}

package placement

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// removalsEvery is how often the mover checks for shards that are being removed.
	removalsEvery = 2 * time.Second
	// emptiedAtOnce limits the number of pending namespace moves from one shard that is being removed.
	emptiedAtOnce = 2 * movesAtOnce
)

// removals tracks the mover's progress in emptying the shards that are being removed.
type removals struct {
	looked time.Time
	// The mover finds a shard's namespaces by scanning the catalog's namespace records, one page at a time. after holds, for each
	// shard, the position at which that scan continues.
	after map[shards.ShardID]string
	// left holds the number of namespaces that each shard still had at the end of its last full scan. The mover normally reads
	// the next page of a scan immediately. While that number stays the same, the moves are making no progress, so it waits for
	// moverEvery between pages instead.
	left map[shards.ShardID]uint64
}

// empty starts moving the namespaces off the shards that are being removed, and drops those shards once they are empty.
func (m *Mover) empty(ctx context.Context, moves []namespaces.Move) {
	r := &m.removals
	if time.Since(r.looked) < removalsEvery {
		return
	}
	list, err := bounded(ctx, m.moves.Removals)
	if len(list) == 0 {
		r.looked, r.after = time.Now(), nil // wait for removalsEvery only if no removal is in progress
	}

	if len(list) > 0 {
		if records, recordsErr := bounded(ctx, m.moves.Records); recordsErr != nil || isPaused(records) {
			return
		}
	}

	for _, removal := range list {
		id := removal.Shard
		room := emptiedAtOnce
		for _, move := range moves {
			if move.Record.GetFromShardId() == uint64(id) {
				room--
			}
		}

		if room <= 0 {
			continue
		}
		if removal.Record.GetNamespaces() == 0 {
			var done bool
			if done, err = bounded(ctx, func(ctx context.Context) (bool, error) { return m.moves.DropShard(ctx, id) }); done {
				m.log.Info("shard removed", "shard_id", uint64(id))
			}
			continue
		}

		if r.after == nil {
			r.after, r.left = make(map[shards.ShardID]string), make(map[shards.ShardID]uint64)
		}
		r.after[id], err = bounded(ctx, func(ctx context.Context) (string, error) {
			return m.moves.EmptyShard(ctx, id, r.after[id], room)
		})

		if left := removal.Record.GetNamespaces(); r.after[id] == "" {
			r.left[id] = left
		} else if left != r.left[id] {
			m.nudge()
		}
	}
	if err != nil {
		m.log.Debug("cannot process shard removals", "err", err)
	}
}

// isPaused reports whether an operator has paused automatic placement.
func isPaused(records *cluster.Records) bool {
	pause := records.Directory.GetCluster().GetPause()
	return pause != nil && !pause.GetLifted()
}

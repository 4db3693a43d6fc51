package placement

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// removalsEvery is how often the mover looks for shards that are taken away.
	removalsEvery = 2 * time.Second
	// emptiedAtOnce is how many namespaces of such a shard are to move at a time.
	emptiedAtOnce = 2 * movesAtOnce
)

// removals is how far the mover has come with the shards that are taken away.
type removals struct {
	looked time.Time
	// after is the last namespace that was looked at, by shard.
	after map[shards.ShardID]string
	// left is how many namespaces each had when all names were last gone through. The next pass hurries only once that has changed.
	left map[shards.ShardID]uint64
}

// empty has namespaces move from shards that are taken away, and drops shards that have none.
func (m *Mover) empty(ctx context.Context, moves []catalog.Move) {
	r := &m.removals
	if time.Since(r.looked) < removalsEvery {
		return
	}
	list, err := bounded(ctx, m.moves.Removals)
	if len(list) == 0 {
		r.looked, r.after = time.Now(), nil // while there is one, it is looked at again at once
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

// isPaused reports whether an operator wants nothing to move by itself.
func isPaused(records *catalog.Records) bool {
	pause := records.Directory.GetCluster().GetPause()
	return pause != nil && !pause.GetLifted()
}

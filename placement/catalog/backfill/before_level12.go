package backfill

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	// stagesCheckedMax limits the namespaces that one call of checkSomeStages visits. Each may require a read on its shard.
	stagesCheckedMax = 100
	// stageCheckTime is how long an unavailable shard delays a pass.
	stageCheckTime = 3 * time.Second
	// stagesRetryDelay is the pause after an incomplete pass.
	stagesRetryDelay = time.Minute
)

// A stagesPass is the progress of one pass over all namespaces. A failed check does not stop the pass. Instead, the next pass covers
// that shard again. A namespace that leaves the shard in between is repaired by its move.
type stagesPass struct {
	// after is the last namespace that was visited.
	after string
	// shards has the shards that the pass covers, or is nil for all.
	shards map[uint64]bool
	// failed has the shards on which a check has failed, and timedOut has those that the rest of the pass skips.
	failed, timedOut map[uint64]bool
	// err is the last failure. It is reported until the pass begins, at notBefore.
	err       error
	notBefore time.Time
}

// checkSomeStages looks for namespaces whose changes are still tracked although an older version has deleted their move record.
// It hands them to the mover, and marks the check as complete after a pass without failures.
func (c *Migrator) checkSomeStages(ctx context.Context) error {
	c.stagesMu.Lock()
	defer c.stagesMu.Unlock()
	pass := &c.stages
	if c.clock.Now().Before(pass.notBefore) {
		return pass.err
	}
	if pass.failed == nil {
		pass.failed, pass.timedOut = make(map[uint64]bool), make(map[uint64]bool)
	}

	part := store.Span{Prefix: store.NamespacesPrefix, After: pass.after, Limit: stagesCheckedMax}
	more, err := store.ListAs(ctx, c.store, part, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		if shard := r.Message.GetShardId(); (pass.shards == nil || pass.shards[shard]) && !pass.timedOut[shard] {
			checking, cancel := context.WithTimeout(ctx, stageCheckTime)
			defer cancel()
			if err := c.checkStage(checking, name, r); err != nil {
				if errors.Is(err, store.ErrConflict) || ctx.Err() != nil {
					return err
				}
				pass.err, pass.failed[shard], pass.timedOut[shard] = err, true, checking.Err() != nil
			}
		}
		pass.after = name
		return nil
	})
	if err != nil || more {
		return err
	}
	if len(pass.failed) > 0 {
		*pass = stagesPass{shards: pass.failed, err: pass.err, notBefore: c.clock.Now().Add(stagesRetryDelay)}
		return pass.err
	}
	return store.ChangeOne(ctx, c.store, store.ClusterKey, func(r store.Record[*internalv1.ClusterRecord]) (bool, error) {
		r.Message.StagesChecked = true
		return true, nil
	})
}

func (c *Migrator) checkStage(ctx context.Context, fullName string, r store.Record[*internalv1.NamespaceRecord]) error {
	at := namespaces.RouteOf(r.Message)
	if at.Epoch < store.FirstEpoch+namespaces.AbortEpochs { // no backup has ended, and no move was aborted
		return nil
	}
	if move, err := c.store.ReadMove(ctx, at.Namespace); err != nil || move.Exists() { // removeMove will check it
		return err
	}
	tenant, name, _ := strings.Cut(fullName, "/")
	cleanup, err := c.moves.CleanupFor(ctx, tenant, name, at)
	if err != nil || cleanup == nil {
		return err
	}
	var t store.Txn
	t.Expect(store.NamespacesPrefix+fullName, r.Revision)
	t.Replace(store.MoveKey(at.Namespace), 0, cleanup)
	return c.store.Commit(ctx, &t)
}

package catalog

import (
	"context"
	"strings"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// stagesCheckedMax limits the namespaces that one call of checkSomeStages visits. Each may require a read on its shard.
const stagesCheckedMax = 100

// checkSomeStages looks for namespaces whose changes are still tracked although an older version has deleted their move record.
// It hands them to the mover, and marks the check as complete after the last namespace.
func (c *backfillCatalog) checkSomeStages(ctx context.Context) error {
	part := span{prefix: namespacesPrefix, limit: stagesCheckedMax}
	if after := c.stagesChecked.Load(); after != nil {
		part.after = *after
	}
	more, err := listAs(ctx, c.store, part, func(name string, r record[*internalv1.NamespaceRecord]) error {
		err := c.checkStage(ctx, name, r)
		if err == nil {
			c.stagesChecked.Store(&name)
		}
		return err
	})
	if err != nil || more {
		return err
	}
	return changeOne(ctx, c.store, clusterKey, func(r record[*internalv1.ClusterRecord]) (bool, error) {
		r.message.StagesChecked = true
		return true, nil
	})
}

func (c *backfillCatalog) checkStage(ctx context.Context, fullName string, r record[*internalv1.NamespaceRecord]) error {
	at := routeOf(r.message)
	if at.Epoch < firstEpoch+abortEpochs { // no backup has ended, and no move was aborted
		return nil
	}
	if move, err := c.readMove(ctx, at.Namespace); err != nil || move.exists() { // removeMove will check it
		return err
	}
	tenant, name, _ := strings.Cut(fullName, "/")
	cleanup, err := c.moves.cleanupFor(ctx, tenant, name, at)
	if err != nil || cleanup == nil {
		return err
	}
	var t change
	t.expect(namespacesPrefix+fullName, r.revision)
	t.replace(moveKey(at.Namespace), 0, cleanup)
	return c.commit(ctx, &t)
}

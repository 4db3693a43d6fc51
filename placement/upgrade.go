package placement

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// Upgrade is the state of a cluster's upgrade.
type Upgrade struct {
	// Level is the cluster's feature level.
	Level uint32
	// Target is the highest level that any node supports. It equals Level unless an upgrade is in progress.
	Target uint32
	// Hold describes an operator's request not to raise the feature level automatically. It is nil if there is no such request.
	Hold *internalv1.UpgradeHold
	// Nodes lists the nodes that must support a feature level before the cluster can use it, sorted by name.
	Nodes []plan.Node
	// Blocking are the names of the nodes that do not support Target.
	Blocking []string
}

// Upgrade returns the state of the upgrade. own is the feature level that this node supports. It is passed in because shortly
// after a restart, the node's record may still describe the previous version.
func (s *Steering) Upgrade(ctx context.Context, policy plan.Policy, own uint32) (Upgrade, error) {
	records, err := s.catalog.Records(ctx)
	if err != nil {
		return Upgrade{}, err
	}
	return s.upgradeOf(records, policy, own), nil
}

// FinalizeUpgrade raises the feature level to Upgrade.Target, and removes any hold on the level. It fails if a node does not
// support the target level. It also fails if expected is neither 0 nor the target level. It returns false if there was nothing to
// do.
func (s *Steering) FinalizeUpgrade(ctx context.Context, policy plan.Policy, own, expected uint32) (changed bool, err error) {
	for attempt := 1; ; attempt++ { // a node that has just been upgraded gets the join secret within moments
		changed, awaited, err := s.tryFinalize(ctx, policy, own, expected)
		if !awaited || attempt == finalizeAttempts || !pacing.Sleep(ctx, finalizeRetryDelay) {
			return changed, err
		}
	}
}

const (
	finalizeAttempts   = 25
	finalizeRetryDelay = 200 * time.Millisecond
)

// tryFinalize makes one attempt. awaited is set if it failed because a node lacks the join secret.
func (s *Steering) tryFinalize(ctx context.Context, policy plan.Policy, own, expected uint32) (changed, awaited bool, err error) {
	const what = "cannot finalize the upgrade"
	changed, err = s.catalog.FinalizeUpgrade(ctx, func(records *cluster.Records) (uint32, error) {
		u := s.upgradeOf(records, policy, own)
		switch {
		case len(u.Blocking) > 0:
			return 0, refused(what, fmt.Errorf("feature level %d is not supported by the version on %s: upgrade or remove these nodes first",
				u.Target, strings.Join(u.Blocking, ", ")))
		case expected != 0 && expected != u.Target:
			return 0, refused(what, fmt.Errorf("the target feature level is %d, not %d: check `flotilla upgrade status`", u.Target, expected))
		}
		for _, n := range u.Nodes {
			if awaited = cluster.AwaitsJoinSecret(n.Record, records.Directory.GetCluster()); awaited {
				return 0, refused(what, fmt.Errorf("%s does not have the cluster's join secret yet: start that node, or check its log", n.Record.GetName()))
			}
		}
		return u.Target, nil
	})
	return changed, awaited, err
}

func (s *Steering) upgradeOf(records *cluster.Records, policy plan.Policy, own uint32) Upgrade {
	clusterRecord := records.Directory.GetCluster()
	u := Upgrade{
		Level: clusterRecord.GetLevel(), Target: max(clusterRecord.GetLevel(), own), Hold: clusterRecord.GetUpgradeHold(),
		Nodes: plan.LevelNodes(ViewOf(records, s.now()), policy),
	}
	slices.SortStableFunc(u.Nodes, func(a, b plan.Node) int { return cmp.Compare(a.Record.GetName(), b.Record.GetName()) })
	for _, n := range u.Nodes {
		u.Target = max(u.Target, cluster.SupportedLevel(n.Record))
	}
	for _, n := range u.Nodes {
		if u.Target > u.Level && cluster.SupportedLevel(n.Record) < u.Target {
			u.Blocking = append(u.Blocking, n.Record.GetName())
		}
	}
	return u
}

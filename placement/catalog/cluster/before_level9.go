package cluster

import (
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// levelBeginnings is the feature level from which a namespace's number determines its first revision.
const levelBeginnings = 9

// numbersSetRevisions reports whether namespace numbers may become timestamps. `flotilla recover` can rewrite the records of a cluster
// at a lower level, whose older replicas start every namespace at revision 1. RaiseLevel advances the numbers of such a cluster.
func numbersSetRevisions(cluster *internalv1.ClusterRecord) bool {
	return cluster.GetLevel() >= levelBeginnings
}

// RaiseLevel raises a cluster's feature level. It skips numbers on reaching levelBeginnings, because earlier
// deletions were not tracked.
func RaiseLevel(cluster *internalv1.ClusterRecord, level uint32, now time.Time) {
	before := cluster.GetLevel()
	if cluster.Level = level; before < levelBeginnings && level >= levelBeginnings {
		PassOver(cluster, now)
	}
}

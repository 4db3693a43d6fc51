package machine

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A NamespaceCopy describes a namespace's state on one shard. The zero value means that the shard has never stored it. A recovery
// compares the copies of all shards with the catalog.
type NamespaceCopy struct {
	Epoch uint64 `json:"epoch"`
	// Stage is the stage of a move, a backup or a restore.
	Stage internalv1.NamespaceMoveStage `json:"stage,omitempty"`
	// Dropped is set if the data is deleted, or is being deleted.
	Dropped bool `json:"dropped,omitempty"`
}

// NamespaceCopyOf reads a namespace's state on a shard.
func NamespaceCopyOf(rows Rows, id tenancy.NamespaceID) (NamespaceCopy, error) {
	var state internalv1.NamespaceState
	err := readState(rows, id, &state)
	return NamespaceCopy{Epoch: state.GetEpoch(), Stage: state.GetMove().GetStage(), Dropped: state.GetDrop() != nil}, err
}

// Complete reports whether the shard has all of the namespace's data as of some point in time.
func (c NamespaceCopy) Complete() bool { return c.Epoch > 0 && !c.Dropped && c.Stage != stageComing }

// NewerThan reports whether a complete copy is more recent than another. The two sides of a cutover have the same epoch.
func (c NamespaceCopy) NewerThan(other NamespaceCopy) bool {
	return c.Epoch > other.Epoch || c.Epoch == other.Epoch && other.Stage == stageLeft
}

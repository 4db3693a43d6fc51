package machine

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A Holding describes what one shard has of a namespace. The zero value means that the shard has never stored it. A recovery
// compares the holdings of all shards with the catalog.
type Holding struct {
	Epoch uint64 `json:"epoch"`
	// Stage is the stage of a move, a backup or a restore.
	Stage internalv1.NamespaceMoveStage `json:"stage,omitempty"`
	// Dropped is set if the data is deleted, or is being deleted.
	Dropped bool `json:"dropped,omitempty"`
}

// HoldingOf reads what a shard has of a namespace.
func HoldingOf(rows Rows, id tenancy.NamespaceID) (Holding, error) {
	var state internalv1.NamespaceState
	err := readState(rows, id, &state)
	return Holding{Epoch: state.GetEpoch(), Stage: state.GetMove().GetStage(), Dropped: state.GetDrop() != nil}, err
}

// Complete reports whether the shard has all of the namespace's data as of some point in time.
func (h Holding) Complete() bool { return h.Epoch > 0 && !h.Dropped && h.Stage != stageComing }

// NewerThan reports whether a complete copy is more recent than another. The two sides of a cutover have the same epoch.
func (h Holding) NewerThan(other Holding) bool {
	return h.Epoch > other.Epoch || h.Epoch == other.Epoch && other.Stage == stageLeft
}

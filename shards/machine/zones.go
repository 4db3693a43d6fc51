package machine

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/tenancy"
)

// ZoneUpdates returns the result of schedule.ZoneUpdates for a namespace.
func ZoneUpdates(rows Stored, id tenancy.NamespaceID, now time.Time, load func(zone string) *time.Location) (updates []*internalv1.UpdateZone, err error) {
	err = procedure.Try(func() {
		updates = slices.Collect(schedule.ZoneUpdates(RowsOf(rows, id, schedule.ID), now, load))
	})
	return updates, err
}

// updateZone applies new time zone rules to a schedule. It is not a client's request, so it does not wake a namespace that sleeps.
func (m *Machine) updateZone(b Batch, id tenancy.NamespaceID, req *internalv1.UpdateZone) (proto.Message, error) {
	ns, err := m.namespaces.get(b, id)
	if err != nil {
		return nil, err
	}
	if id == shardRows || !ns.here() || ns.quarantined {
		return nil, &WrongEpochError{Epoch: ns.epoch}
	}
	before, tx := ns.state, m.alone(b, ns).begin()
	if err := procedure.Try(func() { schedule.UpdateZone(tx.of(schedule.ID), req) }); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(tx.rows, func(row *heldRow) bool { return row.wrote }) { // the namespace may not even exist
		return &internalv1.UpdateZone{}, nil
	}
	if err := tx.commit(); err != nil {
		return nil, err
	}
	return &internalv1.UpdateZone{}, m.changed(b, ns, before, ns.historySeconds)
}

package rules

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// MoveCopying is the state of a move, backup or restore whose outcome is not decided yet.
const MoveCopying = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING

// The stages of a move to another cluster. placement/catalog/backups/transfer.go describes them, and the invariant D2.
const (
	DepartureCopying   = internalv1.DepartureStage_DEPARTURE_STAGE_COPYING
	DeparturePaused    = internalv1.DepartureStage_DEPARTURE_STAGE_PAUSED
	DepartureCommitted = internalv1.DepartureStage_DEPARTURE_STAGE_COMMITTED
)

// ErrUnfinished rejects a change of a namespace until its move to another cluster is finished or undone.
var ErrUnfinished = StateError("a move of the namespace to another cluster is not finished", "run `flotilla namespace move` again, or with --undo")

// CheckHandedOver returns an error if a namespace is marked as moved, but its only copy may still be here (D2).
func CheckHandedOver(r *internalv1.NamespaceRecord) error {
	if r.GetElsewhere().GetDepartureTicket() != "" {
		return ErrUnfinished
	}
	return nil
}

// HoldsData reports whether this cluster's backups are responsible for a namespace. They are until its move has finished (D2).
func HoldsData(r *internalv1.NamespaceRecord) bool {
	return r.GetElsewhere() == nil || CheckHandedOver(r) != nil
}

// CheckAllHandedOver is CheckHandedOver for all namespaces of the given tenants.
func CheckAllHandedOver(ctx context.Context, st *store.Store, tenants ...tenancy.TenantID) error {
	_, err := store.ListAs(ctx, st, store.Span{Prefix: store.MovesPrefix}, func(_ string, r store.Record[*internalv1.NamespaceMoveRecord]) error {
		if m := r.Message; slices.Contains(tenants, tenancy.TenantID(m.GetTenant())) && m.GetDeparture() == DepartureCommitted {
			return StateError(fmt.Sprintf("the move of %s/%s to another cluster is not finished", m.GetTenant(), m.GetNamespace()),
				"run `flotilla namespace move` again, or with --undo")
		}
		return nil
	})
	return err
}

// BackupIdle is the inactivity timeout of backups and restores.
const BackupIdle = time.Minute

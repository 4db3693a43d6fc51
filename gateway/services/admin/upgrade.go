package admin

import (
	"context"
	"fmt"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// GetUpgrade implements AdminService.
func (h *operatorHandler) GetUpgrade(ctx context.Context, _ *adminv1.GetUpgradeRequest) (*adminv1.GetUpgradeResponse, error) {
	status, err := h.upgradeStatus(ctx)
	return &adminv1.GetUpgradeResponse{Status: status}, err
}

// HoldUpgrade implements AdminService.
func (h *operatorHandler) HoldUpgrade(ctx context.Context, req *adminv1.HoldUpgradeRequest) (*adminv1.HoldUpgradeResponse, error) {
	if len(req.GetReason()) > descriptionBytesMax {
		return nil, &mvcc.InvalidError{Field: "reason", Message: fmt.Sprintf("must be at most %d bytes", descriptionBytesMax)}
	}
	changed, err := h.catalog.HoldUpgrade(ctx, req.GetReason())
	if err != nil {
		return nil, err
	}
	status, err := h.upgradeStatus(ctx)
	return &adminv1.HoldUpgradeResponse{Status: status, Changed: changed}, err
}

// FinalizeUpgrade implements AdminService.
func (h *operatorHandler) FinalizeUpgrade(ctx context.Context, req *adminv1.FinalizeUpgradeRequest) (*adminv1.FinalizeUpgradeResponse, error) {
	changed, err := h.steering.FinalizeUpgrade(ctx, h.policy, machine.Level, req.GetTargetLevel())
	if err != nil {
		return nil, err
	}
	status, err := h.upgradeStatus(ctx)
	return &adminv1.FinalizeUpgradeResponse{Status: status, Changed: changed}, err
}

func (h *operatorHandler) upgradeStatus(ctx context.Context) (*adminv1.UpgradeStatus, error) {
	u, err := h.steering.Upgrade(ctx, h.policy, machine.Level)
	if err != nil {
		return nil, err
	}
	status := &adminv1.UpgradeStatus{Level: u.Level, TargetLevel: u.Target, CanGoBack: u.Target > u.Level, BlockingNodes: u.Blocking}
	if u.Hold != nil {
		status.Hold = &adminv1.UpgradeHold{Since: timeOf(u.Hold.GetSinceMs()), By: u.Hold.GetBy(), Reason: u.Hold.GetReason()}
	}
	for _, n := range u.Nodes {
		status.Nodes = append(status.Nodes, &adminv1.UpgradeNode{
			Id: n.ID, Name: n.Record.GetName(), Version: n.Record.GetVersion(), Level: cluster.SupportedLevel(n.Record), Dead: n.Record.GetDeadSinceMs() != 0,
		})
	}
	return status, nil
}

// worksDuringUpgrade reports whether a procedure is available below machine.LevelServing. That includes those that only read, those
// that an upgrade or a repair needs, and those that revoke access. All released versions understand what they store.
func worksDuringUpgrade(procedure string) bool {
	switch procedure {
	case adminv1connect.AdminServiceFinalizeUpgradeProcedure,
		adminv1connect.AdminServiceDrainNodeProcedure,
		adminv1connect.AdminServiceUndrainNodeProcedure,
		adminv1connect.AdminServiceRemoveNodeProcedure,
		adminv1connect.AdminServicePausePlacementProcedure,
		adminv1connect.AdminServiceResumePlacementProcedure,
		adminv1connect.AdminServiceApplyPlacementProcedure,
		adminv1connect.AdminServiceMoveReplicaProcedure,
		adminv1connect.AdminServiceSetShardReplicasProcedure,
		adminv1connect.AdminServiceTransferLeaderProcedure,
		adminv1connect.AdminServiceSnapshotShardProcedure,
		adminv1connect.AdminServiceCheckNodeProcedure,
		adminv1connect.AdminServiceInspectNodeProcedure,
		adminv1connect.AdminServiceCreateOperatorProcedure,
		adminv1connect.AdminServiceListOperatorsProcedure,
		adminv1connect.AdminServiceDeleteOperatorProcedure,
		adminv1connect.AdminServiceSuspendTenantProcedure,
		adminv1connect.AdminServiceResumeTenantProcedure,
		adminv1connect.AdminServiceRevokeAPIKeyProcedure,
		adminv1connect.MasterKeyServiceScanDependentsProcedure,
		adminv1connect.QuarantineServiceGetQuarantinedEntryProcedure:
		return true
	default:
		return roleOf(procedure) == signin.RoleViewer
	}
}

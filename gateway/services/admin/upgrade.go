package admin

import (
	"context"
	"fmt"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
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

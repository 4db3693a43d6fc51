package admin

import (
	"context"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// InspectNode implements AdminService.
func (h *operatorHandler) InspectNode(ctx context.Context, req *adminv1.InspectNodeRequest) (*adminv1.InspectNodeResponse, error) {
	files, err := h.inspect(ctx, req.GetNodeId(), req.GetProfileSeconds())
	if err != nil {
		return nil, err
	}
	return &adminv1.InspectNodeResponse{Files: files}, nil
}

// CheckNode implements AdminService.
func (h *operatorHandler) CheckNode(ctx context.Context, req *adminv1.CheckNodeRequest) (*adminv1.CheckNodeResponse, error) {
	p, err := h.scrub(ctx, req.GetNodeId(), req.GetPass())
	if err != nil {
		return nil, err
	}
	return &adminv1.CheckNodeResponse{
		Pass: p.GetPass(), ReadBytes: p.GetReadBytes(), TotalBytes: p.GetTotalBytes(), Done: p.GetDone(),
		Damage: p.GetDamage(), Error: p.GetError(), Repaired: p.GetRepaired(),
	}, nil
}

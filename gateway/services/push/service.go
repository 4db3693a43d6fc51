package push

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards/procedure"
)

type service struct{ *Sender }

// NewService returns the handler of flotilla.v1.PushService.
func NewService(s *Sender) flotillav1connect.PushServiceHandler { return service{s} }

// SetPushTarget implements flotillav1connect.PushServiceHandler.
func (s service) SetPushTarget(ctx context.Context, req *flotillav1.SetPushTargetRequest) (*flotillav1.SetPushTargetResponse, error) {
	ctx, c, err := s.beginChange(ctx, req, internalv1.PushChange_PUSH_CHANGE_SET)
	if err != nil {
		return nil, err
	}
	if _, err := s.pickNode(c.ns.id); errors.Is(err, errDisabled) {
		return nil, err
	}
	if err := c.setSettings(req); err != nil {
		return nil, err
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	target, secret, err := c.applyWithSecret(ctx, req.GetSigningSecret())
	if err != nil {
		return nil, err
	}
	return &flotillav1.SetPushTargetResponse{Target: target, SigningSecret: secret}, nil
}

// GetPushTarget implements flotillav1connect.PushServiceHandler.
func (s service) GetPushTarget(ctx context.Context, req *flotillav1.GetPushTargetRequest) (*flotillav1.GetPushTargetResponse, error) {
	read := &internalv1.ReadPushRequest{Namespace: req.GetNamespace(), Queue: req.GetQueue()}
	ctx, ns, err := s.admit(ctx, read, 0)
	if err != nil {
		return nil, err
	}
	view, err := route.DoInternal[*internalv1.PushView](ctx, s.cfg.Exec, ns.id, read, nil)
	if err != nil {
		return nil, err
	}
	targets, err := s.describe(ctx, ns, view)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(view.GetAttempts(), func(a, b *flotillav1.PushAttempt) int {
		return b.GetStartedAt().AsTime().Compare(a.GetStartedAt().AsTime())
	})
	return &flotillav1.GetPushTargetResponse{Target: targets[0], Attempts: view.GetAttempts()}, nil
}

// ListPushTargets implements flotillav1connect.PushServiceHandler.
func (s service) ListPushTargets(ctx context.Context, req *flotillav1.ListPushTargetsRequest) (*flotillav1.ListPushTargetsResponse, error) {
	read := &internalv1.ListPushRequest{Namespace: req.GetNamespace(), Prefix: req.GetPrefix(), After: req.GetAfter(), Limit: req.GetLimit()}
	ctx, ns, err := s.admit(ctx, read, 0)
	if err != nil {
		return nil, err
	}
	page, err := route.DoInternal[*internalv1.ListPushResponse](ctx, s.cfg.Exec, ns.id, read, nil)
	if err != nil {
		return nil, err
	}
	targets, err := s.describe(ctx, ns, page.GetViews()...)
	if err != nil {
		return nil, err
	}
	return &flotillav1.ListPushTargetsResponse{Targets: targets, More: page.GetMore()}, nil
}

// DeletePushTarget implements flotillav1connect.PushServiceHandler.
func (s service) DeletePushTarget(ctx context.Context, req *flotillav1.DeletePushTargetRequest) (*flotillav1.DeletePushTargetResponse, error) {
	ctx, c, err := s.beginChange(ctx, req, internalv1.PushChange_PUSH_CHANGE_DELETE)
	if err != nil {
		return nil, err
	}
	response, err := c.apply(ctx)
	if err != nil {
		return nil, err
	}
	return &flotillav1.DeletePushTargetResponse{Deleted: response.GetDeleted()}, nil
}

// PausePushTarget implements flotillav1connect.PushServiceHandler.
func (s service) PausePushTarget(ctx context.Context, req *flotillav1.PausePushTargetRequest) (*flotillav1.PausePushTargetResponse, error) {
	ctx, c, err := s.beginChange(ctx, req, internalv1.PushChange_PUSH_CHANGE_PAUSE)
	if err != nil {
		return nil, err
	}
	c.operation.IfVersion = req.IfVersion
	response, err := c.apply(ctx)
	if err != nil {
		return nil, err
	}
	return &flotillav1.PausePushTargetResponse{Target: targetOf(response.GetView())}, nil
}

// ResumePushTarget implements flotillav1connect.PushServiceHandler.
func (s service) ResumePushTarget(ctx context.Context, req *flotillav1.ResumePushTargetRequest) (*flotillav1.ResumePushTargetResponse, error) {
	ctx, c, err := s.beginChange(ctx, req, internalv1.PushChange_PUSH_CHANGE_RESUME)
	if err != nil {
		return nil, err
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	c.operation.IfVersion = req.IfVersion
	response, err := c.apply(ctx)
	if err != nil {
		return nil, err
	}
	return &flotillav1.ResumePushTargetResponse{Target: targetOf(response.GetView())}, nil
}

// RotatePushSecret implements flotillav1connect.PushServiceHandler.
func (s service) RotatePushSecret(ctx context.Context, req *flotillav1.RotatePushSecretRequest) (*flotillav1.RotatePushSecretResponse, error) {
	ctx, c, err := s.beginChange(ctx, req, internalv1.PushChange_PUSH_CHANGE_ROTATE)
	if err != nil {
		return nil, err
	}
	if err := procedure.CheckDuration("overlap", req.GetOverlap(), 0, overlapMax); err != nil {
		return nil, err
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	c.operation.OverlapMs = uint64(cmp.Or(req.GetOverlap(), durationpb.New(overlapDefault)).AsDuration().Milliseconds())
	target, secret, err := c.applyWithSecret(ctx, req.GetSigningSecret())
	if err != nil {
		return nil, err
	}
	return &flotillav1.RotatePushSecretResponse{Target: target, SigningSecret: secret}, nil
}

package push

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	triggerRestored = flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_RESTORED
	triggerRevoked  = flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_CREDENTIAL_REVOKED
)

var (
	// errLimitedTrigger keeps an API key from escaping its rates through a trigger, whose messages are charged only to the tenant.
	errLimitedTrigger = &refusal.Error{
		Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
		Message: "an API key with its own rate limits cannot create, change or resume triggers", Advice: "use a credential without rate limits",
	}
	// errHiddenTrigger does not name the prefix or the queue, which the caller may not see.
	errHiddenTrigger = &refusal.Error{
		Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
		Message: "the credential may not watch the trigger's prefix or send to its queue", Advice: "use a credential with both permissions",
	}
)

type triggerService struct{ *Sender }

// NewTriggerService returns the handler of flotilla.v1.TriggerService.
func NewTriggerService(s *Sender) flotillav1connect.TriggerServiceHandler { return triggerService{s} }

// SetTrigger implements flotillav1connect.TriggerServiceHandler.
func (s triggerService) SetTrigger(ctx context.Context, req *flotillav1.SetTriggerRequest) (*flotillav1.SetTriggerResponse, error) {
	given := req.GetSettings() // copied by field, so that unknown fields are not stored
	t, _, err := s.change(ctx, req, &internalv1.ChangeTriggerRequest{
		Change: internalv1.TriggerChange_TRIGGER_CHANGE_SET, IfVersion: req.IfVersion, Paused: req.GetPaused(),
		Settings: &flotillav1.TriggerSettings{Prefix: given.GetPrefix(), Queue: given.GetQueue(), Kinds: given.GetKinds(), IncludeValues: given.GetIncludeValues()},
	})
	return &flotillav1.SetTriggerResponse{Trigger: t}, err
}

// GetTrigger implements flotillav1connect.TriggerServiceHandler.
func (s triggerService) GetTrigger(ctx context.Context, req *flotillav1.GetTriggerRequest) (*flotillav1.GetTriggerResponse, error) {
	found, err := s.read(ctx, &internalv1.ReadTriggersRequest{Namespace: req.GetNamespace(), Prefix: req.GetName(), Exact: true})
	if err != nil {
		return nil, err
	}
	if found[0].GetSettings() == nil {
		return nil, errHiddenTrigger
	}
	return &flotillav1.GetTriggerResponse{Trigger: found[0]}, nil
}

// ListTriggers implements flotillav1connect.TriggerServiceHandler.
func (s triggerService) ListTriggers(ctx context.Context, req *flotillav1.ListTriggersRequest) (*flotillav1.ListTriggersResponse, error) {
	found, err := s.read(ctx, &internalv1.ReadTriggersRequest{Namespace: req.GetNamespace(), Prefix: req.GetPrefix()})
	return &flotillav1.ListTriggersResponse{Triggers: found}, err
}

// DeleteTrigger implements flotillav1connect.TriggerServiceHandler.
func (s triggerService) DeleteTrigger(ctx context.Context, req *flotillav1.DeleteTriggerRequest) (*flotillav1.DeleteTriggerResponse, error) {
	_, deleted, err := s.change(ctx, req, &internalv1.ChangeTriggerRequest{Change: internalv1.TriggerChange_TRIGGER_CHANGE_DELETE, IfVersion: req.IfVersion})
	return &flotillav1.DeleteTriggerResponse{Deleted: deleted}, err
}

// PauseTrigger implements flotillav1connect.TriggerServiceHandler.
func (s triggerService) PauseTrigger(ctx context.Context, req *flotillav1.PauseTriggerRequest) (*flotillav1.PauseTriggerResponse, error) {
	t, _, err := s.change(ctx, req, &internalv1.ChangeTriggerRequest{Change: internalv1.TriggerChange_TRIGGER_CHANGE_PAUSE, IfVersion: req.IfVersion})
	return &flotillav1.PauseTriggerResponse{Trigger: t}, err
}

// ResumeTrigger implements flotillav1connect.TriggerServiceHandler.
func (s triggerService) ResumeTrigger(ctx context.Context, req *flotillav1.ResumeTriggerRequest) (*flotillav1.ResumeTriggerResponse, error) {
	t, _, err := s.change(ctx, req, &internalv1.ChangeTriggerRequest{
		Change: internalv1.TriggerChange_TRIGGER_CHANGE_RESUME, AcceptGap: req.GetAcceptGap(), IfVersion: req.IfVersion,
	})
	return &flotillav1.ResumeTriggerResponse{Trigger: t}, err
}

type triggerMutation interface {
	route.Request
	GetName() string
	GetRequestId() string
	GetFence() *flotillav1.Fence
}

// change completes an operation with the caller's identity, and runs it.
func (s triggerService) change(ctx context.Context, req triggerMutation, op *internalv1.ChangeTriggerRequest) (_ *flotillav1.Trigger, deleted bool, err error) {
	op.Namespace, op.Name, op.RequestId, op.Fence = req.GetNamespace(), req.GetName(), req.GetRequestId(), req.GetFence()
	ctx, ns, err := s.admit(ctx, op, proto.Size(req))
	if err != nil {
		return nil, false, err
	}
	p, _ := tenancy.FromContext(ctx)
	if op.Owner, err = s.ownerOf(ctx, ns, ""); err != nil {
		return nil, false, err
	}
	if kind := op.GetChange(); kind == internalv1.TriggerChange_TRIGGER_CHANGE_SET || kind == internalv1.TriggerChange_TRIGGER_CHANGE_RESUME {
		if err := s.takeOver(ctx, p, ns, op); err != nil {
			return nil, false, err
		}
	}
	// The operation depends on the trigger's state, so a retry is recognized by the caller and its original request.
	asked, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(fmt.Appendf(nil, "%s %T ", p.Actor(), req), req)
	if err != nil {
		return nil, false, fmt.Errorf("encode a request: %w", err)
	}
	fingerprint := sha256.Sum256(asked)
	response, err := route.DoInternal[*internalv1.ChangeTriggerResponse](ctx, s.cfg.Exec, ns.id, op, fingerprint[:])
	if response.GetTrigger() == nil {
		return nil, response.GetDeleted(), err
	}
	return triggerFor(p, ns, response.GetTrigger()), false, err
}

// takeOver prepares an operation after which the trigger depends on the caller's credential.
func (s triggerService) takeOver(ctx context.Context, p *tenancy.Principal, ns namespace, op *internalv1.ChangeTriggerRequest) error {
	if err := intercept.ConfirmSession(ctx); err != nil {
		return err
	}
	op.TriggersMax = uint32(min(p.Limits.TriggersMax, tenancy.TriggersMax))
	if watchable := p.Permissions.Prefixes(tenancy.ActionWatch, ns.name); !watchable.All() {
		op.Watchable = &internalv1.KeyPrefixes{Prefixes: watchable}
	}
	var current *internalv1.TriggerRecord
	found, err := s.readTriggers(ctx, ns, &internalv1.ReadTriggersRequest{Prefix: op.GetName(), Exact: true})
	if described, _ := refusal.Of(err); err == nil {
		current = found[0]
	} else if described.Reason != flotillav1.Reason_REASON_TRIGGER_NOT_FOUND {
		return err
	}
	if hasRate(p.KeyLimits) && !setsAgain(op, current) {
		return errLimitedTrigger
	}
	if current == nil {
		return nil
	}
	if op.GetChange() == internalv1.TriggerChange_TRIGGER_CHANGE_RESUME {
		if op.Settings = current.GetSettings(); !mayRun(p.Permissions, ns, current) {
			return errHiddenTrigger
		}
		return nil
	}
	revoked, err := s.isTriggerRevoked(ctx, ns, current)
	if revoked {
		op.RevokedVersion = current.GetVersion()
	}
	return err
}

// setsAgain reports whether an API key sets its own trigger without changing it, as a deployment does. current can be nil.
func setsAgain(op *internalv1.ChangeTriggerRequest, current *internalv1.TriggerRecord) bool {
	origin := current.GetOwner().GetKeyOrigin()
	return origin != "" && origin == op.GetOwner().GetKeyOrigin() && proto.Equal(op.GetSettings(), current.GetSettings())
}

func (s triggerService) read(ctx context.Context, req *internalv1.ReadTriggersRequest) ([]*flotillav1.Trigger, error) {
	ctx, ns, err := s.admit(ctx, req, 0)
	if err != nil {
		return nil, err
	}
	records, err := s.readTriggers(ctx, ns, req)
	if err != nil {
		return nil, err
	}
	p, _ := tenancy.FromContext(ctx)
	triggers := make([]*flotillav1.Trigger, len(records))
	for i, t := range records {
		if t.Paused, err = s.pauseReason(ctx, ns, t); err != nil {
			return nil, err
		}
		triggers[i] = triggerFor(p, ns, t)
	}
	return triggers, nil
}

func (s *Sender) readTriggers(ctx context.Context, ns namespace, req *internalv1.ReadTriggersRequest) ([]*internalv1.TriggerRecord, error) {
	req.Namespace = ns.name
	response, err := route.DoInternal[*internalv1.ReadTriggersResponse](ctx, s.cfg.Exec, ns.id, req, nil)
	return response.GetTriggers(), err
}

// pauseReason returns why a trigger may not send, or 0. The state machine learns of a restore or revocation only with the next batch.
func (s *Sender) pauseReason(ctx context.Context, ns namespace, t *internalv1.TriggerRecord) (flotillav1.TriggerPauseReason, error) {
	if t.GetPaused() != 0 || t.GetOwner().GetLocation() != s.location(ns) {
		return cmp.Or(t.GetPaused(), triggerRestored), nil
	}
	if revoked, err := s.isTriggerRevoked(ctx, ns, t); !revoked {
		return 0, err
	}
	return triggerRevoked, nil
}

// isTriggerRevoked reports whether a trigger's credential has ended, or has lost the permissions that the trigger needs.
func (s *Sender) isTriggerRevoked(ctx context.Context, ns namespace, t *internalv1.TriggerRecord) (bool, error) {
	return s.hasLost(ctx, ns, t.GetOwner(), func(p tenancy.Permissions) bool { return mayRun(p, ns, t) })
}

func hasRate(l *tenancy.KeyLimits) bool {
	return l != nil && (l.RequestsPerSecond > 0 || l.BytesPerSecond > 0)
}

func mayRun(p tenancy.Permissions, ns namespace, t *internalv1.TriggerRecord) bool {
	hidden := func(prefix []byte) bool { return !p.Allow(tenancy.ActionWatch, ns.name, tenancy.KeysWith(prefix)) }
	return !hidden(t.GetSettings().GetPrefix()) && !slices.ContainsFunc(t.GetEarlierPrefixes(), hidden) &&
		p.Allow(tenancy.ActionQueueSend, ns.name, tenancy.OneKey([]byte(t.GetSettings().GetQueue())))
}

// triggerFor converts a trigger for the API. Its counters reveal changes under its prefix, so other callers see only its name.
func triggerFor(p *tenancy.Principal, ns namespace, t *internalv1.TriggerRecord) *flotillav1.Trigger {
	// Inspecting the queue shows the messages themselves.
	if !mayRun(p.Permissions, ns, t) && !p.Permissions.Allow(tenancy.ActionInspect, ns.name, tenancy.OneKey([]byte(t.GetSettings().GetQueue()))) {
		return &flotillav1.Trigger{Name: t.GetName()}
	}
	shown := &flotillav1.Trigger{
		Name: t.GetName(), Settings: t.GetSettings(), Version: t.GetVersion(), PauseReason: t.GetPaused(),
		State: cmp.Or(t.GetBlocked(), flotillav1.TriggerState_TRIGGER_STATE_ACTIVE),
		SetBy: t.GetOwner().GetActor(), KeyPerson: t.GetOwner().GetPerson(), UpdatedAt: timeOf(t.GetUpdatedMs()),
		LagRevisions: t.GetLagRevisions(), Sent: t.GetSent(), Gaps: t.GetGaps(),
		BacklogChanges: t.GetBacklog().GetCount(), BacklogBytes: t.GetBacklog().GetBytes(), BacklogBytesMax: t.GetBacklogBytesMax(),
	}
	if t.GetOverflowed() {
		shown.State = flotillav1.TriggerState_TRIGGER_STATE_OVERFLOWED
	} else if t.GetPaused() != 0 {
		shown.State = flotillav1.TriggerState_TRIGGER_STATE_PAUSED
	}
	if t.GetCursorRevision() != 0 || t.GetBacklog() != nil {
		shown.Lag = durationpb.New(max(time.Since(time.UnixMilli(int64(t.GetBehindSinceMs()))), 0).Truncate(time.Millisecond))
	}
	return shown
}

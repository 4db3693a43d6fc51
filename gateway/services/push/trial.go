package push

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// testTimeoutMax limits a test request.
const testTimeoutMax = 30 * time.Second

var errTestLimited = &refusal.Error{
	Reason: flotillav1.Reason_REASON_QUOTA_EXCEEDED, Code: codes.ResourceExhausted, RetryAfter: time.Second,
	Message: "the tenant has reached its limit of push requests", Advice: "try again later",
}

// TestPushTarget implements flotillav1connect.PushServiceHandler.
func (s service) TestPushTarget(ctx context.Context, req *flotillav1.TestPushTargetRequest) (*flotillav1.TestPushTargetResponse, error) {
	ctx, c, err := s.beginChange(ctx, req, internalv1.PushChange_PUSH_CHANGE_TEST)
	if err != nil {
		return nil, err
	}
	if err := queue.CheckMessage(req.GetQueue(), &flotillav1.NewMessage{Body: req.GetBody(), Attributes: req.GetAttributes()}); err != nil {
		return nil, err
	}
	c.operation.IfVersion = req.IfVersion
	found, err := c.apply(ctx)
	if err != nil {
		return nil, err
	}
	req.Namespace = c.ns.name
	response, err := s.testOnSender(ctx, c.ns, &internalv1.TestPushRequest{
		ClusterId: s.cfg.ClusterID, Tenant: string(c.ns.tenant), Request: req, Record: found.GetView().GetRecord(),
	})
	if err != nil {
		return nil, err
	}
	if response.GetAttempt() == nil {
		return nil, errTestLimited
	}
	return &flotillav1.TestPushTargetResponse{Attempt: response.GetAttempt()}, nil
}

func (s *Sender) testOnSender(ctx context.Context, ns namespace, req *internalv1.TestPushRequest) (*internalv1.TestPushResponse, error) {
	if s.sends() {
		return s.TestPush(ctx, req)
	}
	node, err := s.pickNode(ns.id)
	if err != nil {
		return nil, err
	}
	peer, err := s.cfg.Peer(node)
	if err != nil {
		return nil, err
	}
	response, err := peer.TestPush(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoSender, err)
	}
	return response, nil
}

// TestPush makes an authorized test request from this node.
func (s *Sender) TestPush(ctx context.Context, req *internalv1.TestPushRequest) (*internalv1.TestPushResponse, error) {
	if !s.sends() || req.GetClusterId() != s.cfg.ClusterID || req.GetRecord().GetSettings() == nil {
		return nil, errNoSender
	}
	tenant, err := s.cfg.Catalog.Tenant(ctx, tenancy.TenantID(req.GetTenant()))
	if err != nil {
		return nil, err
	}
	t, asked := &target{record: req.GetRecord()}, req.GetRequest()
	timeout := min(t.record.GetSettings().GetTimeout().AsDuration(), testTimeoutMax)
	if deadline, ok := ctx.Deadline(); ok { // leave time to report a timeout
		timeout = min(timeout, (time.Until(deadline) * 8 / 10).Round(time.Millisecond))
	}
	t.record.Settings.Timeout = durationpb.New(timeout)
	if err := s.prepare(ctx, tenant.ID, t); err != nil {
		return nil, err
	}
	m := &flotillav1.Message{Body: asked.GetBody(), Attributes: asked.GetAttributes(), Deliveries: 1, SentAt: timestamppb.New(time.Now().Truncate(time.Millisecond))}
	m.ScheduleUnverified = true
	a := s.limiter.open(tenant.ID, nil)
	if a == nil {
		return &internalv1.TestPushResponse{}, nil
	}
	defer s.limiter.close(a)
	if s.limiter.reserve(a, &tenant.Limits, demand{requests: 1, weight: queue.PushWeight(m)}).requests == 0 {
		return &internalv1.TestPushResponse{}, nil
	}
	envelope := webhook.NewEnvelope(asked.GetNamespace(), asked.GetQueue(), m)
	envelope.Type = "test"
	attempt, _ := s.deliver(ctx, t.endpoint, webhook.ID(rand.Text(), 0), envelope)
	return &internalv1.TestPushResponse{Attempt: attempt}, ctx.Err()
}

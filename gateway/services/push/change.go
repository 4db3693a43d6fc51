package push

import (
	"cmp"
	"context"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// A change translates a call into an internal operation, so that plaintext secrets never reach the Raft log.
type change struct {
	*Sender
	ns  namespace
	key *secrets.Key
	// asked is the caller's request.
	asked     proto.Message
	operation *internalv1.ChangePushRequest
	// current is the target before the change, or nil.
	current *internalv1.PushTargetRecord
}

type queueRequest interface {
	route.Request
	GetQueue() string
}

// admit rate-limits and authorizes a call as the given operation, before anything is looked up for it. Operations
// that use the returned context count as the same request.
func (s *Sender) admit(ctx context.Context, operation route.Request, size int) (context.Context, namespace, error) {
	p, ok := tenancy.FromContext(ctx)
	if !ok {
		return nil, namespace{}, tenancy.ErrUnauthenticated
	}
	ctx, _ = meter.WithCall(ctx)
	ns, op := namespace{tenant: p.Tenant, name: cmp.Or(operation.GetNamespace(), tenancy.DefaultNamespace)}, machine.InternalOp(operation)
	_, err := s.cfg.Exec.Meter().Admit(ctx, p, 1, size)
	if err := cmp.Or(err, tenancy.ValidateName("namespace", ns.name), op.Check(operation), op.Allow(p, ns.name, operation)); err != nil {
		return nil, ns, err
	}
	found, err := s.cfg.Catalog.Route(ctx, ns.tenant, ns.name)
	ns.id = found.Namespace
	return ctx, ns, err
}

func (s *Sender) beginChange(ctx context.Context, req queueRequest, kind internalv1.PushChange) (_ context.Context, c *change, err error) {
	c = &change{Sender: s, asked: req, operation: &internalv1.ChangePushRequest{
		Namespace: req.GetNamespace(), Queue: req.GetQueue(), Change: kind, Record: &internalv1.PushTargetRecord{},
	}}
	if mutation, ok := req.(interface {
		GetRequestId() string
		GetFence() *flotillav1.Fence
	}); ok {
		c.operation.RequestId, c.operation.Fence = mutation.GetRequestId(), mutation.GetFence()
	}
	if ctx, c.ns, err = s.admit(ctx, c.operation, proto.Size(req)); err != nil {
		return nil, nil, err
	}
	if err := c.readCurrent(ctx); err != nil {
		return nil, nil, err
	}
	if c.key, err = s.keyFor(ctx, c.ns.tenant, c.current); err != nil {
		return nil, nil, err
	}
	c.operation.Record.Owner, err = s.ownerOf(ctx, c.ns, s.secretScope(c.key, c.ns.tenant, c.current))
	return ctx, c, err
}

func (c *change) scope() string { return c.operation.GetRecord().GetOwner().GetSecretScope() }

// readCurrent reads the target, and records in the operation whether its credential is revoked.
func (c *change) readCurrent(ctx context.Context) error {
	name := c.operation.GetQueue()
	view, err := route.DoInternal[*internalv1.PushView](ctx, c.cfg.Exec, c.ns.id, &internalv1.ReadPushRequest{Namespace: c.ns.name, Queue: name}, nil)
	if described, _ := refusal.Of(err); err != nil && described.Reason != flotillav1.Reason_REASON_PUSH_TARGET_NOT_FOUND {
		return err
	}
	c.current = view.GetRecord()
	revoked, err := c.isRevoked(ctx, c.ns, name, c.current.GetOwner())
	if revoked {
		c.operation.RevokedVersion = c.current.GetVersion()
	}
	return err
}

// setSettings validates and adds the settings and secret headers.
func (c *change) setSettings(req *flotillav1.SetPushTargetRequest) error {
	record, headers, scope := c.operation.GetRecord(), req.GetSecretHeaders(), c.scope()
	record.Settings = withDefaults(req.GetSettings())
	switch {
	case req.GetKeepSecretHeaders() && len(headers) > 0:
		return mvcc.Invalid("keep_secret_headers", "cannot be combined with secret_headers")
	case req.GetKeepSecretHeaders():
		headers, _ = secretHeaders(c.key, scope, c.current) // the state machine rejects foreign secrets
	case len(headers) > 0:
		encoded, err := json.Marshal(headers)
		if err != nil {
			return err
		}
		record.SecretHeaderNames, record.SecretHeaders = slices.Sorted(maps.Keys(headers)), c.key.Encrypt(scope, encoded)
	}
	c.operation.KeepSecretHeaders, c.operation.IfVersion, c.operation.Paused = req.GetKeepSecretHeaders(), req.IfVersion, req.GetPaused()
	return checkSettings(c.cfg.HTTP.Policy, record.GetSettings(), headers)
}

// applyWithSecret applies the change with a signing secret, which is generated if it is empty. It returns a generated
// secret if that was stored. The secret is taken from the response, so that a retry returns the original.
func (c *change) applyWithSecret(ctx context.Context, secret string) (_ *flotillav1.PushTarget, generated string, err error) {
	if secret == "" {
		secret, c.operation.Generated = webhook.NewSecret(), true
	}
	if err := webhook.CheckSecret(secret); err != nil {
		return nil, "", invalid("signing_secret", err)
	}
	scope := c.scope()
	c.operation.Record.Secret = c.key.Encrypt(scope, []byte(secret))
	if current, err := c.key.Decrypt(scope, c.current.GetSecret()); err == nil && subtle.ConstantTimeCompare(current, []byte(secret)) == 1 {
		c.operation.Record.Secret = c.current.GetSecret() // lets the state machine see that it is unchanged
	}
	response, err := c.apply(ctx)
	var stored []byte
	if response.GetGenerated() {
		stored, err = c.key.Decrypt(scope, response.GetView().GetRecord().GetSecret())
	}
	return targetOf(response.GetView()), string(stored), err
}

// apply runs the operation. Encryption is randomized, so a retry is recognized by the caller and its original request.
func (c *change) apply(ctx context.Context) (*internalv1.ChangePushResponse, error) {
	prefix := fmt.Appendf(nil, "%s %d ", c.operation.GetRecord().GetOwner().GetActor(), c.operation.GetChange())
	asked, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(prefix, c.asked)
	if err != nil {
		return nil, fmt.Errorf("encode a request: %w", err)
	}
	var response *internalv1.ChangePushResponse
	for _, key := range c.key.All() { // the first attempt may have used another master key
		response, err = route.DoInternal[*internalv1.ChangePushResponse](ctx, c.cfg.Exec, c.ns.id, c.operation, key.Digest(asked))
		if described, _ := refusal.Of(err); described.Reason != flotillav1.Reason_REASON_REQUEST_ID_REUSED {
			break
		}
	}
	return response, err
}

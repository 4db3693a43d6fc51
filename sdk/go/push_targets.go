package flotilla

import (
	"cmp"
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// ErrPushTargetNotFound means that the queue has no push target.
var ErrPushTargetNotFound = reason(flotillav1.Reason_REASON_PUSH_TARGET_NOT_FOUND)

// PushTargets manages the URLs to which the cluster delivers a namespace's queues. A queue has at most one target.
// Changes require ActionQueuePush and ActionQueueReceive. To receive the requests, use NewPushHandler.
type PushTargets struct {
	client    *Client
	namespace string
}

// SetPushOptions configures PushTargets.Set.
type SetPushOptions struct {
	// SecretHeaders are stored encrypted and never returned. They replace all earlier secret headers.
	SecretHeaders map[string]string
	// KeepSecretHeaders keeps the current secret headers instead. The URL must then be unchanged.
	KeepSecretHeaders bool
	// SigningSecret replaces the signing secret without an overlap. By default, a new target gets a random secret.
	SigningSecret string
	// IfVersion, if set, returns ErrVersionMismatch unless the target has this version. 0 means no target.
	IfVersion *uint64
	// Paused also pauses the target.
	Paused bool
}

// Set creates a queue's target or replaces its settings. If it generates a signing secret, it returns the secret,
// which cannot be retrieved again. An existing target keeps its secret.
func (p *PushTargets) Set(ctx context.Context, queue string, settings PushSettings, opts *SetPushOptions) (secret string, err error) {
	opts = orZero(opts)
	response, err := callWithRetry(ctx, p.client, &flotillav1.SetPushTargetRequest{
		Namespace: p.namespace, Queue: queue, RequestId: p.client.ids.next(), Settings: settings.proto(), SecretHeaders: opts.SecretHeaders,
		KeepSecretHeaders: opts.KeepSecretHeaders, SigningSecret: opts.SigningSecret, IfVersion: opts.IfVersion, Paused: opts.Paused,
	}, p.client.push.SetPushTarget)
	return response.GetSigningSecret(), err
}

// Get returns a queue's target with its recent attempts, or ErrPushTargetNotFound.
func (p *PushTargets) Get(ctx context.Context, queue string) (*PushTarget, error) {
	response, err := readWithRetry(ctx, p.client, &flotillav1.GetPushTargetRequest{Namespace: p.namespace, Queue: queue}, p.client.push.GetPushTarget)
	if err != nil {
		return nil, err
	}
	target := pushTargetOf(response.GetTarget())
	for _, attempt := range response.GetAttempts() {
		target.Attempts = append(target.Attempts, pushAttemptOf(attempt))
	}
	return target, nil
}

// List iterates over the targets of the queues with a name prefix. Iteration stops after an error.
func (p *PushTargets) List(ctx context.Context, prefix string) iter.Seq2[*PushTarget, error] {
	return list(func(after *flotillav1.PushTarget) (*flotillav1.ListPushTargetsResponse, error) {
		req := &flotillav1.ListPushTargetsRequest{Namespace: p.namespace, Prefix: prefix, After: after.GetQueue()}
		return readWithRetry(ctx, p.client, req, p.client.push.ListPushTargets)
	}, (*flotillav1.ListPushTargetsResponse).GetTargets, pushTargetOf)
}

// Test sends a signed test request. A failure of that request is reported in the attempt, not as an error.
func (p *PushTargets) Test(ctx context.Context, queue string) (*PushAttempt, error) {
	response, err := callWithRetry(ctx, p.client, &flotillav1.TestPushTargetRequest{Namespace: p.namespace, Queue: queue}, p.client.push.TestPushTarget)
	if err != nil {
		return nil, err
	}
	return new(pushAttemptOf(response.GetAttempt())), nil
}

// Pause stops new requests until Resume is called. Running requests finish.
func (p *PushTargets) Pause(ctx context.Context, queue string) error {
	req := &flotillav1.PausePushTargetRequest{Namespace: p.namespace, Queue: queue, RequestId: p.client.ids.next()}
	_, err := callWithRetry(ctx, p.client, req, p.client.push.PausePushTarget)
	return err
}

// Resume resumes a target that is paused, disabled, slowed or down.
func (p *PushTargets) Resume(ctx context.Context, queue string) error {
	req := &flotillav1.ResumePushTargetRequest{Namespace: p.namespace, Queue: queue, RequestId: p.client.ids.next()}
	_, err := callWithRetry(ctx, p.client, req, p.client.push.ResumePushTarget)
	return err
}

// RotatePushOptions configures PushTargets.RotateSecret.
type RotatePushOptions struct {
	// Overlap is how long requests are also signed with the previous secret. It defaults to 24 hours.
	Overlap *time.Duration
	// SigningSecret is the new secret. It defaults to a random secret.
	SigningSecret string
}

// RotateSecret replaces the signing secret, and returns the new secret.
func (p *PushTargets) RotateSecret(ctx context.Context, queue string, opts *RotatePushOptions) (secret string, err error) {
	opts = orZero(opts)
	req := &flotillav1.RotatePushSecretRequest{Namespace: p.namespace, Queue: queue, RequestId: p.client.ids.next(), SigningSecret: opts.SigningSecret}
	if opts.Overlap != nil {
		req.Overlap = durationpb.New(*opts.Overlap)
	}
	response, err := callWithRetry(ctx, p.client, req, p.client.push.RotatePushSecret)
	if err != nil {
		return "", err
	}
	return cmp.Or(response.GetSigningSecret(), opts.SigningSecret), nil
}

// Delete deletes a queue's target, and reports whether it existed. The messages stay in the queue.
func (p *PushTargets) Delete(ctx context.Context, queue string) (bool, error) {
	req := &flotillav1.DeletePushTargetRequest{Namespace: p.namespace, Queue: queue, RequestId: p.client.ids.next()}
	response, err := callWithRetry(ctx, p.client, req, p.client.push.DeletePushTarget)
	return response.GetDeleted(), err
}

package push

import (
	"context"
	"encoding/json"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// target is one version of a push target.
type target struct {
	record *internalv1.PushTargetRecord
	// key is kept, because re-encryption does not change the version: record can outlive its master key.
	key *secrets.Key
	// endpoint is nil until prepare succeeds. overlaps is true if it also signs with the previous secret.
	endpoint endpoint
	overlaps bool
}

// An endpoint makes one attempt.
type endpoint func(ctx context.Context, id string, envelope *webhook.Envelope) webhook.Result

// prepare decrypts a target's secrets, unless its endpoint is up to date. If this node cannot call the target, for
// example because the egress policy has changed, every attempt fails with the reason, and the messages stay queued.
func (s *Sender) prepare(ctx context.Context, tenant tenancy.TenantID, t *target) error {
	overlaps := future(t.record.GetPreviousUntilMs()) != nil
	if t.endpoint != nil && t.overlaps == overlaps {
		return nil
	}
	if t.key == nil {
		key, err := s.keyFor(ctx, tenant, t.record)
		if err != nil {
			return err
		}
		t.key = key
	}
	t.overlaps = overlaps
	if opened, err := s.open(t.key, s.secretScope(t.key, tenant, t.record), t); err != nil {
		t.endpoint = func(context.Context, string, *webhook.Envelope) webhook.Result {
			return webhook.Result{Outcome: webhook.Unreachable, Reason: err.Error()}
		}
	} else {
		t.endpoint = opened.Deliver
	}
	return nil
}

func (s *Sender) open(key *secrets.Key, scope string, t *target) (_ *webhook.Target, err error) {
	settings := t.record.GetSettings()
	cfg := webhook.TargetConfig{URL: settings.GetUrl(), Headers: settings.GetHeaders(), Timeout: settings.GetTimeout().AsDuration()}
	if cfg.SecretHeaders, err = secretHeaders(key, scope, t.record); err != nil {
		return nil, err
	}
	signing := [][]byte{t.record.GetSecret()}
	if t.overlaps {
		signing = append(signing, t.record.GetPreviousSecret())
	}
	for _, encrypted := range signing {
		secret, err := key.Decrypt(scope, encrypted)
		if err != nil {
			return nil, err
		}
		cfg.Secrets = append(cfg.Secrets, string(secret))
	}
	return s.client.Target(cfg)
}

func secretHeaders(key *secrets.Key, scope string, record *internalv1.PushTargetRecord) (headers map[string]string, err error) {
	if len(record.GetSecretHeaders()) == 0 {
		return nil, nil
	}
	encoded, err := key.Decrypt(scope, record.GetSecretHeaders())
	if err == nil {
		err = json.Unmarshal(encoded, &headers)
	}
	return headers, err
}

// deliver makes a request, and describes the attempt. The attempt is nil if ctx canceled the request.
func (s *Sender) deliver(ctx context.Context, to endpoint, id string, envelope *webhook.Envelope) (*flotillav1.PushAttempt, webhook.Result) {
	attempt := &flotillav1.PushAttempt{MessageId: envelope.MessageID, Attempt: envelope.Attempt, StartedAt: timestamppb.Now()}
	s.metrics.running.Inc()
	result := to(ctx, id, envelope)
	s.metrics.running.Dec()
	s.metrics.requests.WithLabelValues(string(result.Outcome)).Inc()
	s.metrics.duration.Observe(result.Duration.Seconds())
	attempt.Duration, attempt.Status, attempt.Error = durationpb.New(result.Duration), uint32(result.Status), result.Reason
	switch result.Outcome {
	case webhook.Canceled:
		return nil, result
	case webhook.Acked:
		attempt.Outcome = flotillav1.PushOutcome_PUSH_OUTCOME_ACKNOWLEDGED
	case webhook.Deferred:
		attempt.Outcome = flotillav1.PushOutcome_PUSH_OUTCOME_DEFERRED
	case webhook.Failed:
		attempt.Outcome = flotillav1.PushOutcome_PUSH_OUTCOME_FAILED
	case webhook.Rejected:
		attempt.Outcome = flotillav1.PushOutcome_PUSH_OUTCOME_REJECTED
	case webhook.Throttled:
		attempt.Outcome = flotillav1.PushOutcome_PUSH_OUTCOME_THROTTLED
	case webhook.Gone:
		attempt.Outcome = flotillav1.PushOutcome_PUSH_OUTCOME_GONE
	case webhook.NoResponse:
		attempt.Outcome = flotillav1.PushOutcome_PUSH_OUTCOME_NO_RESPONSE
	case webhook.Unreachable:
		attempt.Outcome = flotillav1.PushOutcome_PUSH_OUTCOME_UNREACHABLE
	}
	return attempt, result
}

package push

import (
	"cmp"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	day = 24 * time.Hour

	concurrencyDefault = 10
	concurrencyMax     = 1000
	timeoutMax         = 30 * time.Minute
	retryPeriodDefault = 3 * day
	retryPeriodMax     = 30 * day
	backoffMinDefault  = time.Second
	backoffMaxDefault  = time.Hour
	backoffLeast       = 100 * time.Millisecond
	overlapDefault     = day
	overlapMax         = 30 * day
)

// withDefaults returns the settings to store. A later change of the defaults does not affect existing targets.
func withDefaults(s *flotillav1.PushSettings) *flotillav1.PushSettings {
	return &flotillav1.PushSettings{
		Url: s.GetUrl(), Headers: s.GetHeaders(), Concurrency: cmp.Or(s.GetConcurrency(), concurrencyDefault),
		Timeout:     cmp.Or(s.GetTimeout(), durationpb.New(webhook.TimeoutDefault)),
		RetryPeriod: cmp.Or(s.GetRetryPeriod(), durationpb.New(retryPeriodDefault)),
		BackoffMin:  cmp.Or(s.GetBackoffMin(), durationpb.New(backoffMinDefault)),
		BackoffMax:  cmp.Or(s.GetBackoffMax(), durationpb.New(max(backoffMaxDefault, s.GetBackoffMin().AsDuration()))),
	}
}

func checkSettings(policy webhook.Policy, s *flotillav1.PushSettings, secretHeaders map[string]string) error {
	return cmp.Or(
		invalid("settings.url", policy.CheckURL(s.GetUrl())),
		invalid("settings.headers", webhook.CheckHeaders(s.GetHeaders())),
		invalid("secret_headers", webhook.CheckHeaders(s.GetHeaders(), secretHeaders)),
		procedure.Require(s.GetConcurrency() <= concurrencyMax, "settings.concurrency", "must be 1 to %d", concurrencyMax),
		procedure.CheckDuration("settings.timeout", s.GetTimeout(), time.Second, timeoutMax),
		procedure.CheckDuration("settings.retry_period", s.GetRetryPeriod(), time.Second, retryPeriodMax),
		procedure.CheckDuration("settings.backoff_min", s.GetBackoffMin(), backoffLeast, webhook.DelayMax),
		procedure.CheckDuration("settings.backoff_max", s.GetBackoffMax(), s.GetBackoffMin().AsDuration(), webhook.DelayMax),
	)
}

// invalid attributes an error, which may be nil, to a field.
func invalid(field string, err error) error {
	if err == nil {
		return nil
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_INVALID_FIELD, Code: codes.InvalidArgument, Message: field + ": " + err.Error(), Metadata: refusal.Metadata{"field": field},
	}
}

package flotilla

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// PushSettings configures a push target. Zero fields use their defaults.
type PushSettings struct {
	// URL is the HTTPS URL to call.
	URL string
	// Headers are added to each request. For credentials, use SetPushOptions.SecretHeaders.
	Headers map[string]string
	// Timeout limits each request. It defaults to 30 s, and can be up to 30 min.
	Timeout time.Duration
	// Concurrency limits the concurrent requests. It defaults to 10.
	Concurrency int
	// RetryPeriod is how long a message is retried before it is dead-lettered. It defaults to three days.
	RetryPeriod time.Duration
	// BackoffMin and BackoffMax bound the delay between retries. They default to 1 s and 1 h.
	BackoffMin, BackoffMax time.Duration
}

// PushState is the health of a push target.
type PushState = flotillav1.PushState

// The states of a push target. A target that is slowed or down recovers by itself. A target that is paused, or that was
// disabled by a 410 response, must be resumed.
const (
	PushActive   = flotillav1.PushState_PUSH_STATE_ACTIVE
	PushSlowed   = flotillav1.PushState_PUSH_STATE_SLOWED
	PushDown     = flotillav1.PushState_PUSH_STATE_DOWN
	PushPaused   = flotillav1.PushState_PUSH_STATE_PAUSED
	PushDisabled = flotillav1.PushState_PUSH_STATE_DISABLED
)

// PushTarget contains a push target's settings and health.
type PushTarget struct {
	// Queue is the name of the queue.
	Queue string
	// Settings contains the settings, with defaults applied.
	Settings PushSettings
	// SecretHeaderNames lists the secret headers, whose values cannot be read.
	SecretHeaderNames []string
	// Version changes whenever a call changes the target.
	Version uint64
	// State is the target's health. PauseReason is set if it is PushPaused.
	State       PushState
	PauseReason flotillav1.PushPauseReason
	// SetBy is the credential that last set or resumed the target. Revoking it pauses the target.
	SetBy string
	// KeyPerson is set if SetBy is an API key that belonged to a person.
	KeyPerson string
	// Running is the number of running requests.
	Running int
	// Succeeded and Failed count the attempts since the target was created.
	Succeeded, Failed uint64
	// UpdatedAt, LastSuccessAt and LastFailureAt are the times of the last change and the last attempts, or zero.
	UpdatedAt, LastSuccessAt, LastFailureAt time.Time
	// NextAttemptAt is set while the target backs off, and PreviousSecretExpiresAt during a rotation.
	NextAttemptAt, PreviousSecretExpiresAt time.Time
	// Attempts lists recent attempts, newest first. Only PushTargets.Get sets it.
	Attempts []PushAttempt
}

// PushAttempt is one request to a push target.
type PushAttempt struct {
	// MessageID is the message ID, or 0 for a test.
	MessageID uint64
	// Attempt starts at 1.
	Attempt int
	// StartedAt and Duration are the request's timing.
	StartedAt time.Time
	Duration  time.Duration
	// Outcome is the result. Status is the HTTP status, or 0 without a response.
	Outcome flotillav1.PushOutcome
	Status  int
	// Error is the status and the start of the response body, or the network error. It is empty on success.
	Error string
}

func (s *PushSettings) proto() *flotillav1.PushSettings {
	optional := func(d time.Duration) *durationpb.Duration {
		if d == 0 {
			return nil
		}
		return durationpb.New(d)
	}
	return &flotillav1.PushSettings{
		Url: s.URL, Headers: s.Headers, Timeout: optional(s.Timeout), Concurrency: uint32(s.Concurrency),
		RetryPeriod: optional(s.RetryPeriod), BackoffMin: optional(s.BackoffMin), BackoffMax: optional(s.BackoffMax),
	}
}

func pushTargetOf(p *flotillav1.PushTarget) *PushTarget {
	optional := func(at *timestamppb.Timestamp) time.Time {
		if at == nil {
			return time.Time{}
		}
		return at.AsTime()
	}
	s := p.GetSettings()
	return &PushTarget{
		Queue: p.GetQueue(), SecretHeaderNames: p.GetSecretHeaderNames(), Version: p.GetVersion(), State: p.GetState(),
		Settings: PushSettings{
			URL: s.GetUrl(), Headers: s.GetHeaders(), Timeout: s.GetTimeout().AsDuration(), Concurrency: int(s.GetConcurrency()),
			RetryPeriod: s.GetRetryPeriod().AsDuration(), BackoffMin: s.GetBackoffMin().AsDuration(), BackoffMax: s.GetBackoffMax().AsDuration(),
		},
		PauseReason: p.GetPauseReason(), SetBy: p.GetSetBy(), Running: int(p.GetRunning()), Succeeded: p.GetSucceeded(), Failed: p.GetFailed(),
		KeyPerson: p.GetKeyPerson(),
		UpdatedAt: optional(p.GetUpdatedAt()), LastSuccessAt: optional(p.GetLastSuccessAt()), LastFailureAt: optional(p.GetLastFailureAt()),
		NextAttemptAt: optional(p.GetNextAttemptAt()), PreviousSecretExpiresAt: optional(p.GetPreviousSecretExpiresAt()),
	}
}

func pushAttemptOf(p *flotillav1.PushAttempt) PushAttempt {
	return PushAttempt{
		MessageID: p.GetMessageId(), Attempt: int(p.GetAttempt()), StartedAt: p.GetStartedAt().AsTime(), Duration: p.GetDuration().AsDuration(),
		Outcome: p.GetOutcome(), Status: int(p.GetStatus()), Error: p.GetError(),
	}
}

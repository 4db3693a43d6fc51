package push

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// describe converts targets for the API. The state machine learns of a restore or revocation only with the next
// message, so both are checked here too.
func (s *Sender) describe(ctx context.Context, ns namespace, views ...*internalv1.PushView) ([]*flotillav1.PushTarget, error) {
	targets, revoked := make([]*flotillav1.PushTarget, len(views)), make(map[string]bool)
	for i, view := range views {
		switch owner := view.GetRecord().GetOwner(); {
		case view.GetStatus().GetPaused() != 0:
		case owner.GetLocation() != s.location(ns):
			view.Status.Paused = flotillav1.PushPauseReason_PUSH_PAUSE_REASON_RESTORED
		default:
			// Checking a revoked credential reads the catalog, so the result is reused. For a person, it depends on the queue.
			if !revoked[owner.GetActor()] || isPerson(owner) {
				var err error
				if revoked[owner.GetActor()], err = s.isRevoked(ctx, ns, view.GetQueue(), owner); err != nil {
					return nil, err
				}
			}
			if revoked[owner.GetActor()] {
				view.Status.Paused = flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED
			}
		}
		targets[i] = targetOf(view)
	}
	return targets, nil
}

func targetOf(view *internalv1.PushView) *flotillav1.PushTarget {
	record, status := view.GetRecord(), view.GetStatus()
	return &flotillav1.PushTarget{
		Queue: view.GetQueue(), Settings: record.GetSettings(), SecretHeaderNames: record.GetSecretHeaderNames(), Version: record.GetVersion(),
		State: StateOf(status), PauseReason: status.GetPaused(), SetBy: record.GetOwner().GetActor(), UpdatedAt: timeOf(record.GetUpdatedMs()),
		PreviousSecretExpiresAt: future(record.GetPreviousUntilMs()), NextAttemptAt: future(status.GetNextAttemptMs()),
		Running: view.GetRunning(), Succeeded: status.GetSucceeded(), Failed: status.GetFailed(),
		LastSuccessAt: timeOf(status.GetLastSuccessMs()), LastFailureAt: timeOf(status.GetLastFailureMs()), KeyPerson: record.GetOwner().GetPerson(),
	}
}

// StateOf returns the health that a stored status represents.
func StateOf(status *internalv1.PushStatus) flotillav1.PushState {
	switch {
	case status.GetPaused() != 0:
		return flotillav1.PushState_PUSH_STATE_PAUSED
	case status.GetDisabled():
		return flotillav1.PushState_PUSH_STATE_DISABLED
	case status.GetProbe() > 1: // a brief overload is over before the first probe
		return flotillav1.PushState_PUSH_STATE_DOWN
	case status.GetProbe() > 0 || status.GetWindow() > 0 && len(status.GetSuspects()) > 0 || future(status.GetNextAttemptMs()) != nil:
		return flotillav1.PushState_PUSH_STATE_SLOWED
	}
	return flotillav1.PushState_PUSH_STATE_ACTIVE
}

// alertSuspects is how many different messages must fail in a row for an alert. A quiet queue may never have enough
// messages for its target to be considered down.
const alertSuspects = 3

// NeedsAttention reports whether a target delivers nothing, although nobody paused it on purpose. A copy that only has
// to be resumed is not reported, because forks usually stay paused. hasSecrets is the result of HasSecrets.
func NeedsAttention(view *internalv1.PushView, hasSecrets bool) bool {
	switch status := view.GetStatus(); {
	case status.GetPaused() == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_REQUESTED:
		return false
	case !hasSecrets:
		return true
	case status.GetPaused() != 0:
		return status.GetPaused() == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED
	default:
		return status.GetDisabled() || StateOf(status) == flotillav1.PushState_PUSH_STATE_DOWN || len(status.GetSuspects()) >= alertSuspects
	}
}

// timeOf converts Unix milliseconds. It returns nil for 0.
func timeOf(ms uint64) *timestamppb.Timestamp {
	if ms == 0 {
		return nil
	}
	return procedure.Time(ms)
}

// future is like timeOf, but returns nil for a time that has passed.
func future(ms uint64) *timestamppb.Timestamp {
	if int64(ms) <= time.Now().UnixMilli() {
		return nil
	}
	return timeOf(ms)
}

package trigger

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

var (
	errNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_TRIGGER_NOT_FOUND, Code: codes.NotFound,
		Message: "the trigger does not exist", Advice: "check its name and namespace",
	})
	errVersion = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.FailedPrecondition, HTTPStatus: 412,
		Message: "the trigger's version does not match the request", Advice: "nothing was changed; read the trigger again",
	})
	errOverflowed = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		Message: "the trigger's backlog has overflowed, so changes were lost",
		Advice:  "nothing was changed; to continue with a gap message, run `flotilla trigger resume --accept-gap`",
	})
)

const (
	pausedOnRequest = flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_REQUESTED
	pausedRevoked   = flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_CREDENTIAL_REVOKED
	pausedRestored  = flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_RESTORED
)

// originalSettings is the number of the last field of TriggerSettings that every client knows. See procedure.MergeSettings.
const originalSettings = 4

func change(tx procedure.Tx, req *internalv1.ChangeTriggerRequest) (*internalv1.ChangeTriggerResponse, error) {
	s := open(tx)
	at, found := slices.BinarySearchFunc(s.GetTriggers(), req.GetName(), func(t *internalv1.TriggerRecord, name string) int { return cmp.Compare(t.GetName(), name) })
	t := &internalv1.TriggerRecord{Name: req.GetName()}
	if found {
		t = s.GetTriggers()[at]
		if t.GetPaused() == pausedRevoked && !predatesBacklog(tx) && t.GetOwner().GetLocation() != req.GetOwner().GetLocation() {
			t.Paused = pausedRestored // a new credential alone must not start a copy
		}
		pauseIfInvalid(t, req.GetOwner().GetLocation(), req.GetRevokedVersion() == t.GetVersion())
	}
	if req.IfVersion != nil && req.GetIfVersion() != t.GetVersion() {
		return nil, errVersion.With(refusal.Metadata{"version": t.GetVersion()})
	}

	switch kind := req.GetChange(); {
	case kind == internalv1.TriggerChange_TRIGGER_CHANGE_DELETE:
		if found {
			s.Triggers = slices.Delete(s.Triggers, at, at+1)
			s.tx.SetTriggerCount(len(s.GetTriggers()))
			s.DiscardedBytes += t.GetBacklog().GetBytes()
			s.discard(t.GetBacklog())
			s.save()
		}
		return &internalv1.ChangeTriggerResponse{Deleted: found}, nil
	case kind == internalv1.TriggerChange_TRIGGER_CHANGE_SET:
		if !found {
			if most := min(cmp.Or(req.GetTriggersMax(), tenancy.TriggersMax), tenancy.TriggersMax); len(s.GetTriggers()) >= int(most) {
				return nil, &tenancy.QuotaError{Limit: "triggers_max", Value: uint64(most)}
			}
			s.Triggers = slices.Insert(s.Triggers, at, t)
			s.tx.SetTriggerCount(len(s.GetTriggers()))
		}
		if err := s.replace(t, req); err != nil {
			return nil, err
		}
	case !found:
		return nil, errNotFound
	case kind == internalv1.TriggerChange_TRIGGER_CHANGE_PAUSE:
		t.Paused = pausedOnRequest
	case kind != internalv1.TriggerChange_TRIGGER_CHANGE_RESUME:
		return nil, mvcc.Invalid("change", "must be set")
	case !proto.Equal(req.GetSettings(), t.GetSettings()): // the caller was authorized for other settings
		return nil, errVersion.With(refusal.Metadata{"version": t.GetVersion()})
	case t.GetOverflowed() && !req.GetAcceptGap():
		return nil, errOverflowed
	default:
		t.Owner, t.Paused, t.Blocked, t.Overflowed = req.GetOwner(), 0, 0, false
	}

	t.Version, t.UpdatedMs = tx.NextToken(), tx.TimeMS()
	s.saveAndSignal()
	return &internalv1.ChangeTriggerResponse{Trigger: withLag(t, s.tx.KeyState())}, nil
}

// replace gives a trigger new settings and a new owner.
func (s set) replace(t *internalv1.TriggerRecord, req *internalv1.ChangeTriggerRequest) error {
	next := procedure.MergeSettings(s.tx, t.GetSettings(), req.GetSettings(), nil, originalSettings)
	if !predatesBacklog(s.tx) {
		if err := cmp.Or(checkWatchable(t, req.GetWatchable()), keepSettings(t, next, s.tx.KeyState().Revision)); err != nil {
			return err
		}
		if t.GetPaused() == pausedRevoked {
			t.Paused = 0
		}
	}
	t.Settings, t.Owner, t.Blocked = next, req.GetOwner(), 0
	if req.GetPaused() {
		t.Paused = pausedOnRequest
	}
	s.saveEarlier()
	return nil
}

// pauseIfInvalid pauses a trigger that was copied from another namespace, or whose credential is revoked. As for push targets, this
// is checked on use, so that a restore or a revocation does not have to search for triggers.
func pauseIfInvalid(t *internalv1.TriggerRecord, location string, revoked bool) {
	switch {
	case t.GetPaused() != 0:
	case t.GetOwner().GetLocation() != location:
		t.Paused = pausedRestored
	case revoked:
		t.Paused = pausedRevoked
	}
}

func read(rows procedure.Rows, req *internalv1.ReadTriggersRequest) (*internalv1.ReadTriggersResponse, error) {
	response, state := &internalv1.ReadTriggersResponse{}, rows.KeyState()
	all, limit := readSet(rows), rows.StoredBytesMax()
	for _, t := range all.GetTriggers() {
		if rest, ok := strings.CutPrefix(t.GetName(), req.GetPrefix()); ok && (rest == "" || !req.GetExact()) {
			t.BacklogBytesMax = backlogBytesMax(all, t, limit)
			response.Triggers = append(response.Triggers, withLag(t, state))
		}
	}
	if req.GetExact() && len(response.GetTriggers()) == 0 {
		return nil, errNotFound
	}
	return response, nil
}

// withLag completes a record for a response. The revisions that a restore has skipped do not count.
func withLag(t *internalv1.TriggerRecord, state mvcc.State) *internalv1.TriggerRecord {
	if at := mvcc.Revision(t.GetCursorRevision()); at != 0 && at <= state.Revision {
		t.LagRevisions = uint64(state.Revision - at + 1)
		if at <= state.RestoredRevision {
			t.LagRevisions -= uint64(state.RestoredRevision - max(state.BackupRevision, at-1))
		}
	}
	return t
}

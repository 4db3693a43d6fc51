package queue

import (
	"bytes"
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
	// ErrPushTargetNotFound means that a queue has no push target.
	ErrPushTargetNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_PUSH_TARGET_NOT_FOUND, Code: codes.NotFound,
		Message: "the queue has no push target", Advice: "check the queue's name, or set a target",
	})
	errTargetVersion = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.FailedPrecondition, HTTPStatus: 412,
		Message: "the push target's version does not match the request", Advice: "nothing was changed; read the target again",
	})
	errForeignSecrets = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the push target's secrets were encrypted for another tenant or cluster", Advice: "set the target again, with its secrets",
		Metadata: refusal.Metadata{"state": "secrets unavailable"},
	})
)

// declareChangePush declares the operation that changes a push target. The operation is exempt from the storage quota, so that a
// target can always be paused. Setting a target must still respect the quota, so setTarget has its own check.
func declareChangePush(number uint8) procedure.Declaration[*internalv1.ChangePushRequest] {
	d := declare(number, tenancy.ActionQueuePush|receives, checkNamed[*internalv1.ChangePushRequest]).FreeingSpace()
	d.Audit = func(req *internalv1.ChangePushRequest, _ proto.Message) (subject, detail string) {
		_, host, _ := strings.Cut(req.GetRecord().GetSettings().GetUrl(), "//")
		host = host[:strings.IndexAny(host+"/", "/?")] // only the host is logged, because the rest of the URL may contain a token
		return req.GetQueue(), map[internalv1.PushChange]string{
			internalv1.PushChange_PUSH_CHANGE_SET:       "push target set to " + host,
			internalv1.PushChange_PUSH_CHANGE_DELETE:    "push target deleted",
			internalv1.PushChange_PUSH_CHANGE_PAUSE:     "push target paused",
			internalv1.PushChange_PUSH_CHANGE_RESUME:    "push target resumed",
			internalv1.PushChange_PUSH_CHANGE_ROTATE:    "push target's secret rotated",
			internalv1.PushChange_PUSH_CHANGE_TEST:      "push target tested",
			internalv1.PushChange_PUSH_CHANGE_REENCRYPT: "push target's secrets encrypted with a new master key",
		}[req.GetChange()]
	}
	return d
}

// changePushRetries defines how retries of a change to a push target are answered. The response is stored without the target's
// settings and secret headers. With them, it could be too large to store, and a retry would then not return the signing secret
// that the first attempt generated.
func changePushRetries() procedure.Poll[*internalv1.ChangePushRequest, *internalv1.ChangePushResponse] {
	return procedure.Poll[*internalv1.ChangePushRequest, *internalv1.ChangePushResponse]{
		Await: func(*internalv1.ChangePushRequest, *internalv1.ChangePushResponse) proto.Message { return nil },
		Keep: func(response *internalv1.ChangePushResponse) *internalv1.ChangePushResponse {
			brief := proto.CloneOf(response)
			if record := brief.GetView().GetRecord(); record != nil {
				record.Settings, record.SecretHeaderNames, record.SecretHeaders = nil, nil, nil
			}
			return brief
		},
		Recall: func(tx procedure.Tx, req *internalv1.ChangePushRequest, stored *internalv1.ChangePushResponse) (*internalv1.ChangePushResponse, error) {
			if record := stored.GetView().GetRecord(); record != nil {
				current := openQueue(tx, req.GetQueue()).pushTarget()
				record.Settings, record.SecretHeaderNames = current.GetSettings(), current.GetSecretHeaderNames()
			}
			return stored, nil
		},
	}
}

func changePush(tx procedure.Tx, req *internalv1.ChangePushRequest) (*internalv1.ChangePushResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	if req.GetChange() == internalv1.PushChange_PUSH_CHANGE_REENCRYPT && !predatesReencryption(tx) {
		return q.reencryptTarget(req)
	}
	target, caller := q.pushTarget(), req.GetRecord().GetOwner()
	q.pauseIfInvalid(caller.GetLocation(), req.GetRevokedVersion() == target.GetVersion())
	switch change := req.GetChange(); {
	case change == internalv1.PushChange_PUSH_CHANGE_DELETE:
		q.dropTarget()
		s.save()
		return &internalv1.ChangePushResponse{Deleted: target != nil}, nil
	case change == internalv1.PushChange_PUSH_CHANGE_SET:
		if err := q.setTarget(req); err != nil {
			return nil, err
		}
	case target == nil:
		return nil, ErrPushTargetNotFound
	case req.IfVersion != nil && req.GetIfVersion() != target.GetVersion() && !predatesConditionalPushChanges(tx):
		return nil, errTargetVersion.With(refusal.Metadata{"version": target.GetVersion()})
	case change == internalv1.PushChange_PUSH_CHANGE_PAUSE:
		q.pause(flotillav1.PushPauseReason_PUSH_PAUSE_REASON_REQUESTED)
	case target.GetOwner().GetSecretScope() != caller.GetSecretScope():
		return nil, errForeignSecrets
	case change == internalv1.PushChange_PUSH_CHANGE_RESUME:
		if !predatesPushRules(tx) && req.IfVersion != nil && req.GetIfVersion() != target.GetVersion() {
			return nil, errTargetVersion.With(refusal.Metadata{"version": target.GetVersion()})
		}
		target.Owner, q.Push.Paused, q.Push.Disabled = caller, 0, false
		resetHealth(q.GetPush())
	case change == internalv1.PushChange_PUSH_CHANGE_ROTATE:
		if req.GetOverlapMs() == 0 {
			target.PreviousSecret, target.PreviousUntilMs = nil, 0
		} else if !q.keepsSecret(req) {
			target.PreviousSecret, target.PreviousUntilMs = target.GetSecret(), tx.TimeMS()+req.GetOverlapMs()
		}
		target.Secret = req.GetRecord().GetSecret()
	default: // this is PUSH_CHANGE_TEST, which changes nothing
		return &internalv1.ChangePushResponse{View: q.pushView()}, nil
	}

	q.change()
	q.target.Version, q.target.UpdatedMs = tx.NextToken(), tx.TimeMS()
	procedure.WriteRow(tx, q.pushKey(targetRows), q.target)
	s.save()
	return &internalv1.ChangePushResponse{
		View: q.pushView(), Generated: req.GetGenerated() && bytes.Equal(q.target.GetSecret(), req.GetRecord().GetSecret()),
	}, nil
}

// reencryptTarget keeps the target's version, so that a rotation of the master key fails no conditional change by the tenant.
func (q *queue) reencryptTarget(req *internalv1.ChangePushRequest) (*internalv1.ChangePushResponse, error) {
	target, from := q.pushTarget(), req.GetRecord()
	if target == nil {
		return nil, ErrPushTargetNotFound
	}
	if req.GetIfVersion() != target.GetVersion() {
		return nil, errTargetVersion.With(refusal.Metadata{"version": target.GetVersion()})
	}
	target.Secret, target.PreviousSecret, target.SecretHeaders = from.GetSecret(), from.GetPreviousSecret(), from.GetSecretHeaders()
	procedure.WriteRow(q.tx, q.pushKey(targetRows), target)
	return &internalv1.ChangePushResponse{}, nil
}

// originalPushSettings is the number of the last field of PushSettings that every client knows. See procedure.MergeSettings.
const originalPushSettings = 7

func (q *queue) setTarget(req *internalv1.ChangePushRequest) error {
	old, target := q.pushTarget(), procedure.OrNew(proto.CloneOf(req.GetRecord()))
	var mismatch error
	if req.IfVersion != nil && req.GetIfVersion() != old.GetVersion() {
		mismatch = errTargetVersion.With(refusal.Metadata{"version": old.GetVersion()})
	}

	if mismatch != nil && predatesPushRules(q.tx) {
		return mismatch
	}
	if most := nameBytesMax - len(lettersSuffix); len(q.name) > most {
		return mvcc.Invalid("queue", "must be at most %d bytes, to leave space for the dead-letter suffix %s", most, lettersSuffix)
	}

	target.Settings = procedure.MergeSettings(q.tx, old.GetSettings(), target.GetSettings(), nil, originalPushSettings)
	readable := old != nil && old.GetOwner().GetSecretScope() == target.GetOwner().GetSecretScope()
	sameURL := old.GetSettings().GetUrl() == target.GetSettings().GetUrl()
	if req.GetKeepSecretHeaders() && len(old.GetSecretHeaderNames()) > 0 {
		if !readable {
			return errForeignSecrets
		}
		// Secret headers cannot be kept when the URL changes, because the caller could then read them from the requests to the
		// new URL.
		if !sameURL && mismatch == nil {
			return mvcc.Invalid("keep_secret_headers", "requires the same URL: provide the secret headers again")
		}
		target.SecretHeaderNames, target.SecretHeaders = old.GetSecretHeaderNames(), old.GetSecretHeaders()
	}

	if (req.GetGenerated() || q.keepsSecret(req)) && readable {
		target.Secret, target.PreviousSecret, target.PreviousUntilMs = old.GetSecret(), old.GetPreviousSecret(), old.GetPreviousUntilMs()
	}
	if old == nil && q.tx.Full() || !procedure.FitsOptionalText(q.tx, proto.Size(target)-proto.Size(old)) {
		return errNoSpace
	}

	// A version mismatch is reported after all other errors. A client can therefore validate a change without making it, by
	// sending a wrong version.
	if mismatch != nil {
		return mismatch
	}
	q.target, q.Push = target, procedure.OrNew(q.GetPush())
	if !proto.Equal(old.GetSettings(), target.GetSettings()) {
		resetHealth(q.GetPush())
	}

	q.Push.Concurrency = target.GetSettings().GetConcurrency()
	if q.pausedOnlyForOwner() {
		q.Push.Paused = 0
	}
	if req.GetPaused() {
		q.pause(flotillav1.PushPauseReason_PUSH_PAUSE_REASON_REQUESTED)
	}
	return nil
}

// keepsSecret reports whether a change supplies the signing secret that the target already has. Comparing the encrypted secrets
// is enough, because the gateway reuses the stored ciphertext for an unchanged secret.
func (q *queue) keepsSecret(req *internalv1.ChangePushRequest) bool {
	return !predatesPushRules(q.tx) && bytes.Equal(req.GetRecord().GetSecret(), q.pushTarget().GetSecret())
}

// pauseIfInvalid pauses a target that was copied from another namespace, or whose credential has been revoked. This is checked
// whenever the target is used, so that a restore or a revocation does not have to search for the affected targets.
func (q *queue) pauseIfInvalid(location string, revoked bool) {
	switch {
	case q.GetPush() == nil:
	case q.pushTarget().GetOwner().GetLocation() != location:
		q.pause(flotillav1.PushPauseReason_PUSH_PAUSE_REASON_RESTORED)
	case revoked:
		q.pause(flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED)
	}
}

// pausedOnlyForOwner reports whether a valid credential is all that the target needs to continue.
func (q *queue) pausedOnlyForOwner() bool {
	return q.GetPush().GetPaused() == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED && !predatesResumeByNewOwner(q.tx)
}

// pause keeps the first reason, with two exceptions. A request replaces a restore, so that resuming all restored targets skips this
// target. Any reason replaces a revocation, so that setting the target does not resume it.
func (q *queue) pause(reason flotillav1.PushPauseReason) {
	q.change()
	if q.pausedOnlyForOwner() {
		q.Push.Paused = reason
	}
	restored := q.GetPush().GetPaused() == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_RESTORED
	if restored && reason == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_REQUESTED && !predatesPushRules(q.tx) {
		q.Push.Paused = reason
	}
	q.Push.Paused = cmp.Or(q.GetPush().GetPaused(), reason)
}

func (q *queue) dropTarget() {
	if q.GetPush() == nil {
		return
	}
	q.cancelPushTimer()
	q.Push, q.target, q.changed = nil, nil, true
	for _, kind := range []byte{targetRows, successRows, failureRows} {
		q.tx.DeleteRow(q.pushKey(kind))
	}
}

// pushTarget returns the record of the queue's push target, or nil if the queue has no target.
func (q *queue) pushTarget() *internalv1.PushTargetRecord {
	if q.target == nil && q.GetPush() != nil {
		q.target = procedure.ReadRow[internalv1.PushTargetRecord](q.rows, q.pushKey(targetRows))
	}
	return q.target
}

func (q *queue) pushView() *internalv1.PushView {
	return &internalv1.PushView{Queue: q.name, Record: q.pushTarget(), Status: q.GetPush(), Running: q.GetPushing()}
}

func readPush(rows procedure.Rows, req *internalv1.ReadPushRequest) (*internalv1.PushView, error) {
	q := openQueue(rows, req.GetQueue())
	if q.GetPush() == nil {
		return nil, ErrPushTargetNotFound
	}
	view := q.pushView()
	view.Attempts = slices.Concat(q.attempts(successRows), q.attempts(failureRows))
	return view, nil
}

func checkListPush(req *internalv1.ListPushRequest) error {
	return procedure.CheckPage(req, listMax, nameBytesMax)
}

func listPush(rows procedure.Rows, req *internalv1.ListPushRequest) (*internalv1.ListPushResponse, error) {
	targets, more := procedure.ReadPage[internalv1.PushTargetRecord](rows, targetRows, req, listMax)
	response := &internalv1.ListPushResponse{More: more}
	for _, target := range targets {
		q := openQueue(rows, target.Name)
		q.target = target.Row
		response.Views = append(response.Views, q.pushView())
	}
	return response, nil
}

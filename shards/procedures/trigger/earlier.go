package trigger

import (
	"bytes"
	"slices"

	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// New settings apply to later changes. A trigger that is behind therefore keeps its earlier settings until its cursor has passed
// their last revision. It keeps their prefixes until it has sent those changes, because its owner must be allowed to watch them.

// earlierMax limits both lists, because all triggers of a namespace share one row.
const earlierMax = 4

var (
	errTooManyEarlier = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		Message: "the trigger has unsent changes from too many earlier settings", Advice: "nothing was changed; let the trigger catch up first",
	})
	errUnsentHidden = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
		Message: "the trigger has unsent changes under a prefix that the credential may not watch",
		Advice:  "use a credential that may watch it, or delete the trigger to discard those changes",
	})
)

// cursorSettings returns the settings that select the change at a trigger's cursor.
func cursorSettings(t *internalv1.TriggerRecord) *flotillav1.TriggerSettings {
	if earlier := t.GetEarlier(); len(earlier) > 0 {
		return earlier[0].GetSettings()
	}
	return t.GetSettings()
}

// keepSettings is called before a trigger's settings are replaced. It makes the current settings apply up to the given revision.
func keepSettings(t *internalv1.TriggerRecord, next *flotillav1.TriggerSettings, last mvcc.Revision) error {
	old := t.GetSettings()
	samePrefix := bytes.Equal(old.GetPrefix(), next.GetPrefix())
	if !hasUnsent(t) || samePrefix && kindBits(old) == kindBits(next) && old.GetIncludeValues() == next.GetIncludeValues() {
		return nil
	}
	if n := len(t.GetEarlier()); t.GetCursorRevision() != 0 && (n == 0 || t.GetEarlier()[n-1].GetLastRevision() < uint64(last)) {
		t.Earlier = append(t.Earlier, &internalv1.EarlierTriggerSettings{
			Settings:     &flotillav1.TriggerSettings{Prefix: old.GetPrefix(), Kinds: old.GetKinds(), IncludeValues: old.GetIncludeValues()},
			LastRevision: uint64(last),
		})
	}
	t.EarlierPrefixes = slices.DeleteFunc(append(t.EarlierPrefixes, old.GetPrefix()), func(prefix []byte) bool {
		return bytes.Equal(prefix, next.GetPrefix())
	})
	if len(t.GetEarlier()) > earlierMax || len(t.GetEarlierPrefixes()) > earlierMax {
		return errTooManyEarlier
	}
	return nil
}

// checkWatchable keeps a caller from taking over unsent changes that it may not see.
func checkWatchable(t *internalv1.TriggerRecord, watchable *internalv1.KeyPrefixes) error {
	if watchable == nil || !hasUnsent(t) {
		return nil
	}
	for _, prefix := range append([][]byte{t.GetSettings().GetPrefix()}, t.GetEarlierPrefixes()...) {
		if _, ok := tenancy.Prefixes(watchable.GetPrefixes()).Has(prefix); !ok {
			return errUnsentHidden
		}
	}
	return nil
}

// dropUnneeded removes the parts of a record that only described changes which the trigger has now passed.
func dropUnneeded(t *internalv1.TriggerRecord) {
	for len(t.GetEarlier()) > 0 && (t.GetCursorRevision() == 0 || t.GetEarlier()[0].GetLastRevision() < t.GetCursorRevision()) {
		t.Earlier = t.Earlier[1:]
	}
	if len(t.GetEarlier()) == 0 && t.GetBacklog() == nil {
		t.EarlierPrefixes = nil
	}
	if !hasUnsent(t) {
		t.BehindSinceMs = 0
	}
}

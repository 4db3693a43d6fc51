package trigger

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure. See procedure.Procedure.
const ID = 9

const (
	nameBytesMax   = 128
	prefixBytesMax = 512
)

// Procedure returns the trigger procedure for the state machine. Its operations are internal, because the gateway vouches for the
// credentials in them.
func Procedure() *procedure.Procedure {
	changing := procedure.Declaration[*internalv1.ChangeTriggerRequest]{
		Number: 1, Check: checkChange, Access: changeAccess, Audit: audit, FreesSpace: true,
	}
	reading := procedure.Declaration[*internalv1.ReadTriggersRequest]{Number: 2, Check: checkRead, Access: readAccess, Inspects: true}
	advancing := procedure.Declaration[*internalv1.AdvanceTriggersRequest]{
		Number: 3, Check: checkAdvance, Action: tenancy.ActionWatch | tenancy.ActionQueueSend,
	}
	return &procedure.Procedure{
		ID: ID,
		Ops: []*procedure.Op{
			procedure.Internal(procedure.Write(changing, change)),
			procedure.Internal(procedure.Read(reading, read)),
			procedure.Internal(procedure.Write(advancing, advance)),
		},
		IsMark: func([]byte) bool { return true },
		Wake:   wake,
		Timers: map[byte]string{timerReminder: "reminder", timerEarlier: "earlier settings", timerDiscard: "discard"},
	}
}

func changeAccess(req *internalv1.ChangeTriggerRequest) []procedure.Access {
	access := []procedure.Access{procedure.On(tenancy.ActionQueueSend, req.GetName())}
	if s := req.GetSettings(); s != nil {
		watch := procedure.Access{Action: tenancy.ActionWatch, Names: tenancy.KeysWith(s.GetPrefix())}
		access = append(access, procedure.On(tenancy.ActionQueueSend, s.GetQueue()), watch)
	}
	return access
}

func readAccess(req *internalv1.ReadTriggersRequest) []procedure.Access {
	if req.GetExact() {
		return []procedure.Access{procedure.On(tenancy.ActionQueueSend, req.GetPrefix())}
	}
	return []procedure.Access{{Action: tenancy.ActionQueueSend, Names: tenancy.KeysWith([]byte(req.GetPrefix()))}}
}

func checkChange(req *internalv1.ChangeTriggerRequest) error {
	if err := procedure.CheckName("name", req.GetName(), nameBytesMax); err != nil || req.GetChange() != internalv1.TriggerChange_TRIGGER_CHANGE_SET {
		return err
	}
	s := req.GetSettings()
	for i, kind := range s.GetKinds() {
		if kind < kindPut || kind > kindExpire || slices.Contains(s.GetKinds()[:i], kind) {
			return mvcc.Invalid("kinds", "must contain only put, delete and expire, each at most once")
		}
	}
	return cmp.Or(
		procedure.CheckSize("trigger_prefix_bytes_max", len(s.GetPrefix()), prefixBytesMax, "use a shorter prefix"),
		queue.CheckMessage(s.GetQueue(), &flotillav1.NewMessage{}),
	)
}

func checkRead(req *internalv1.ReadTriggersRequest) error {
	if req.GetExact() {
		return procedure.CheckName("name", req.GetPrefix(), nameBytesMax)
	}
	return procedure.Require(len(req.GetPrefix()) <= nameBytesMax, "prefix", "must be at most %d bytes", nameBytesMax)
}

func checkAdvance(req *internalv1.AdvanceTriggersRequest) error {
	count := len(req.GetValidVersions()) + len(req.GetRevokedVersions())
	return procedure.Require(count <= tenancy.TriggersMax, "valid_versions", "must list at most %d triggers", tenancy.TriggersMax)
}

func audit(req *internalv1.ChangeTriggerRequest, _ proto.Message) (subject, detail string) {
	if req.GetAcceptGap() {
		return req.GetName(), "trigger resumed, accepting a gap"
	}
	return req.GetName(), map[internalv1.TriggerChange]string{
		internalv1.TriggerChange_TRIGGER_CHANGE_SET:    fmt.Sprintf("trigger set from %.64q to queue %.64q", req.GetSettings().GetPrefix(), req.GetSettings().GetQueue()),
		internalv1.TriggerChange_TRIGGER_CHANGE_DELETE: "trigger deleted",
		internalv1.TriggerChange_TRIGGER_CHANGE_PAUSE:  "trigger paused",
		internalv1.TriggerChange_TRIGGER_CHANGE_RESUME: "trigger resumed",
	}[req.GetChange()]
}

package trigger

import (
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
)

// Triggers leave part of the storage quota to writes and locks. Beyond backlogPercent, a trigger sends only while its queue has
// fewer than shortQueue messages, so that a consumer that keeps up is still served. Beyond fullPercent, it sends nothing.
const (
	backlogPercent = 80
	fullPercent    = 95
	shortQueue     = 10
)

// A batch is one AdvanceTriggers operation.
type batch struct {
	tx       procedure.Tx
	state    mvcc.State
	bytesMax uint64
	bytes    uint64
	response *internalv1.AdvanceTriggersResponse
}

func advance(tx procedure.Tx, req *internalv1.AdvanceTriggersRequest) (*internalv1.AdvanceTriggersResponse, error) {
	s := open(tx)
	b := &batch{tx: s.tx, state: s.tx.KeyState(), bytesMax: req.GetBytesMax(), response: &internalv1.AdvanceTriggersResponse{}}
	first := int(s.GetTurn())
	for i := range s.GetTriggers() {
		at := (first + i) % len(s.GetTriggers())
		t := s.GetTriggers()[at]
		pauseIfInvalid(t, req.GetLocation(), slices.Contains(req.GetRevokedVersions(), t.GetVersion()))
		switch {
		case !isDue(t):
		case !slices.Contains(req.GetValidVersions(), t.GetVersion()):
			b.response.Unchecked = true
		case b.isDone():
			b.response.More = true
		default:
			b.run(t)
			s.Turn = uint32(at + 1)
			b.response.Blocked = b.response.GetBlocked() || t.GetBlocked() != 0
			b.response.More = b.response.GetMore() || isDue(t) && t.GetBlocked() == 0
		}
	}
	if b.bytes > 0 {
		s.Reminders = 0
	}
	s.save()
	return b.response, nil
}

func (b *batch) isDone() bool {
	return procedure.HasSpent(b.tx, procedure.InlineUnits) || b.bytesMax > 0 && b.bytes >= b.bytesMax
}

// run sends a trigger's changes until it is idle or blocked, or the batch is done.
func (b *batch) run(t *internalv1.TriggerRecord) {
	out := queue.NewBatch(b.tx.Of(queue.ID), t.GetSettings().GetQueue())
	defer out.Save()
	t.Blocked = 0
	send := func(m *flotillav1.NewMessage) bool { return b.send(t, out, m) }
	if consumeBacklog(b.tx, t, b.isDone, send); t.GetBacklog() == nil && isDue(t) {
		historyOf(b.tx).consume(t, b.state.Revision, b.isDone, send)
	}
}

// send sends a message, or records in the trigger why it cannot.
func (b *batch) send(t *internalv1.TriggerRecord, out *queue.Batch, m *flotillav1.NewMessage) bool {
	percent := uint64(backlogPercent)
	if out.Messages() < shortQueue {
		percent = fullPercent
	}
	rows, size := out.SpaceFor(m)
	quota := b.tx.StorageQuota()
	if !within(b.state.Keys+rows, quota.KeysMax, percent) || !within(b.state.LiveBytes+size, quota.StoredBytesMax, percent) {
		t.Blocked = flotillav1.TriggerState_TRIGGER_STATE_NAMESPACE_FULL
		return false
	}
	if out.Send(m) != nil { // the message is valid for every queue
		t.Blocked = flotillav1.TriggerState_TRIGGER_STATE_QUEUE_FULL
		return false
	}
	b.state.Keys, b.state.LiveBytes = b.state.Keys+rows, b.state.LiveBytes+size
	sent := proto.Size(m)
	b.bytes += uint64(sent)
	b.response.SentBytes = append(b.response.SentBytes, uint32(sent))
	t.Sent++
	return true
}

func within(used, limit, percent uint64) bool { return limit == 0 || used*100/percent < limit }

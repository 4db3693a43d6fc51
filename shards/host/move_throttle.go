package host

import (
	"maps"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// throttleWindow is the period over which the speed of a copy is compared with that of the writes.
	throttleWindow = 5 * time.Second
	// A throttle stops delaying writes if no part is exported for throttleExpiry, for example because its move was canceled. Its
	// measurements are kept for throttleRetention, in case the copy is only very slow.
	throttleExpiry    = 10 * time.Second
	throttleRetention = time.Minute
	// The write rate is halved if the copy is less than copySpeedMin times as fast as the writes. It is doubled again if the
	// copy is more than copySpeedMax times as fast. A new leader starts again at the full rate.
	copySpeedMin = 1.5
	copySpeedMax = 4
	// halvingsMax limits the throttle to 1/32 of the original write rate.
	halvingsMax = 5
	// If the copy falls behind even at the lowest rate, the cause may be something that is not throttled, such as lease renewals.
	// Further delays would only harm the tenant, so the throttle is suspended for throttleSuspension.
	throttleSuspension = 5 * time.Minute
	// The copy must fall behind in suspendAfterWindows consecutive windows, because one stall can affect two of them.
	suspendAfterWindows = 3
	// A write is rejected if it would wait for longer than throttleDelayMax. This bounds the delay for the tenant's other
	// writes, which share its queue. A push sender must be able to extend a visibility timeout of 3 s despite that delay.
	throttleDelayMax = time.Second
	// throttleIntervalMax is the longest time between two writes that a throttle enforces.
	throttleIntervalMax = 2 * time.Second
	// throttlePoll is how often a delayed write checks whether the cutover has begun.
	throttlePoll = 50 * time.Millisecond
)

// An export has four passes (see machine.Export). Each part runs the passes in order, until it is full.
const (
	passTables    = iota // measured in bytes
	passEvents           // measured in revisions
	passChanges          // measured in changed rows
	passResponses        // measured in log entries or in responses; see moveThrottle.progress
	passCount
)

// copyProgress describes a move after one part was exported.
type copyProgress struct {
	// pass is the pass in which the part ended.
	pass int
	// copied and written are the positions of the copy and of the writers in each pass.
	copied, written [passCount]int64
	// responses is the number of stored responses in the part.
	responses int
}

// A moveThrottle delays the writes to a moving namespace while the copy cannot keep up with them. Otherwise the move would never
// reach its cutover. The shard's leader serves both the export and the writes, so it needs no replicated state for this, and it
// treats moves to other shards and to other clusters alike. A new leader starts without a throttle.
type moveThrottle struct {
	lastPart time.Time
	// These fields describe the current window.
	since                     time.Time
	start                     copyProgress
	writes, responses         int
	copiedBytes, writtenBytes int64

	// interval is the average time between two writes before the first halving.
	interval       time.Duration
	halvings       int
	suspendedUntil time.Time
	bucket         pacing.Bucket
	// windowsBehind counts the consecutive windows in which the copy fell behind at the lowest rate.
	windowsBehind int
}

// observe records an exported part of the given size, and adjusts the write rate at the end of a window.
func (t *moveThrottle) observe(p copyProgress, bytes int, caughtUp bool, now time.Time) {
	t.lastPart = now
	t.copiedBytes += int64(bytes)
	t.responses += p.responses
	p.copied[passTables], p.written[passTables] = t.copiedBytes, t.writtenBytes
	switch {
	case t.since.IsZero() || caughtUp: // start a new window without changing the rate
	case now.Sub(t.since) < throttleWindow:
		return
	case p.pass <= t.start.pass: // adjust only if the copy has not reached a later pass
		copied, written := t.progress(p)
		t.adjust(copied, written, now)
	}
	t.since, t.start, t.writes, t.responses = now, p, 0, 0
}

// progress returns how far the copy and the writers have advanced in the current window.
func (t *moveThrottle) progress(p copyProgress) (copied, written float64) {
	pass := t.start.pass
	copied, written = float64(p.copied[pass]-t.start.copied[pass]), float64(p.written[pass]-t.start.written[pass])
	// Throttling does not slow the growth of a log that other namespaces share, so log entries can hide that the copy is catching
	// up. Responses hide it too, while the copy skips the entries of other namespaces. Use the measure that shows more progress.
	if responses, writes := float64(t.responses), float64(t.writes); pass == passResponses && responses*written > copied*writes {
		return responses, writes
	}
	return copied, written
}

func (t *moveThrottle) adjust(copied, written float64, now time.Time) {
	if t.halvings == halvingsMax && copied <= written {
		t.windowsBehind++
	} else {
		t.windowsBehind = 0
	}
	switch {
	case copied > copySpeedMax*written:
		t.halvings = max(t.halvings-1, 0)
	case copied >= copySpeedMin*written || t.writes == 0 || now.Before(t.suspendedUntil): // keep the current rate
	case t.halvings == 0:
		t.halvings, t.interval = 1, now.Sub(t.since)/time.Duration(t.writes)
	case t.halvings < halvingsMax:
		t.halvings++
	case t.windowsBehind >= suspendAfterWindows:
		t.halvings, t.suspendedUntil = 0, now.Add(throttleSuspension)
	}
}

// admit returns how long a new write must wait, or false if it must be rejected.
func (t *moveThrottle) admit(bytes int, now time.Time) (delay time.Duration, ok bool) {
	if t.halvings > 0 && now.Sub(t.lastPart) <= throttleExpiry {
		if t.bucket.Debt(now) > throttleDelayMax {
			return 0, false
		}
		delay = t.bucket.Spend(min(t.interval<<t.halvings, throttleIntervalMax), now)
	}
	t.count(bytes)
	return delay, true
}

func (t *moveThrottle) count(bytes int) {
	t.writes++
	t.writtenBytes += int64(bytes)
}

// moveThrottles has the throttles of a shard's moving namespaces. The write queue's lock guards it.
type moveThrottles map[tenancy.NamespaceID]*moveThrottle

func (m moveThrottles) expire(now time.Time) {
	maps.DeleteFunc(m, func(_ tenancy.NamespaceID, t *moveThrottle) bool { return now.Sub(t.lastPart) > throttleRetention })
}

// throttle sets the time before which a new call must not be sent, or returns false if the call must be rejected. Renewals and the
// platform's own commands, which include the steps of the move, are never throttled.
func (q *writeQueue) throttle(c *queuedCall) bool {
	now := time.Now()
	q.moves.expire(now)
	t := q.moves[namespaceOf(c.Command)]
	if t == nil || c.balance.Renewals || c.balance == q.ledger.Platform() {
		return true
	}
	// Rejecting these calls could let a key's TTL expire, keep a lock held, or cause a redelivery. They keep their place in the
	// tenant's queue, because they must not overtake the writes that they refer to.
	if c.FreesSpace {
		t.count(len(c.Command))
		return true
	}
	delay, ok := t.admit(len(c.Command), now)
	if delay > 0 {
		c.notBefore = max(c.notBefore, q.now()+delay)
	}
	return ok
}

// throttleEnded reports whether a call may be sent ahead of its time. If not, its tenant's queue is resumed later.
func (q *writeQueue) throttleEnded(c queuedCall, now time.Duration) bool {
	if q.closed || c.Delay == 0 && q.moves[namespaceOf(c.Command)] == nil {
		return true
	}
	q.resumeAfter(c.balance, min(c.notBefore-now, throttlePoll))
	return false
}

// namespaceOf returns the namespace of an encoded command, or 0 if it has none.
func namespaceOf(command []byte) tenancy.NamespaceID {
	const namespaceField = 1
	for {
		number, _, size := protowire.ConsumeField(command)
		if size < 0 {
			return 0
		}
		if number == namespaceField {
			id, _ := protowire.ConsumeVarint(command[protowire.SizeTag(number):])
			return tenancy.NamespaceID(id)
		}
		command = command[size:]
	}
}

// observeExport passes a part that was exported for a move to the namespace's throttle.
func (s *shard) observeExport(v *View, id tenancy.NamespaceID, req *internalv1.ExportNamespace, part *internalv1.ExportNamespaceResponse) {
	var state internalv1.NamespaceState
	var from, to internalv1.ExportPlace
	row, _, err := v.rows.Row(machine.TableState, id, nil)
	if err != nil || proto.Unmarshal(row, &state) != nil || proto.Unmarshal(req.GetFrom(), &from) != nil || proto.Unmarshal(part.GetTo(), &to) != nil {
		return // cannot happen, because the export has already decoded these values
	}
	p := copyProgress{
		copied:  [passCount]int64{passEvents: int64(to.GetRevision()), int64(to.GetChange()), int64(to.GetEntry())},
		written: [passCount]int64{passEvents: int64(state.GetRevision()), int64(state.GetMove().GetChanges()), int64(s.replica.AppliedIndex())},
	}
	p.responses = len(part.GetAnswers())
	switch {
	case to.GetEntry() > from.GetEntry():
		p.pass = passResponses
	case to.GetChange() > from.GetChange():
		p.pass = passChanges
	case part.GetCopied():
		p.pass = passEvents
	}
	bytes := 0
	for _, row := range part.GetRows() {
		bytes += len(row.GetKey()) + len(row.GetValue())
	}

	// After LEAVE, the delayed writes are released. The shard rejects them, and their gateways reroute them.
	left := state.GetMove().GetStage() == internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_LEFT
	if left || !s.leads() || len(req.GetFrom()) == 0 {
		s.proposer.queue.endThrottle(id)
	} else if percent, changed := s.proposer.queue.observeMove(id, p, bytes, !part.GetMore()); changed {
		s.logger().Info("changed the write throttle of a moving namespace", "namespace_id", uint64(id), "rate_percent", percent)
	}
}

// observeMove calls moveThrottle.observe, and returns the allowed percentage of the original write rate.
func (q *writeQueue) observeMove(id tenancy.NamespaceID, p copyProgress, bytes int, caughtUp bool) (percent int, changed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	q.moves.expire(now)
	t := q.moves[id]
	if t == nil {
		t = new(moveThrottle)
		q.moves[id] = t
	}
	before := t.halvings
	t.observe(p, bytes, caughtUp, now)
	return 100 >> t.halvings, t.halvings != before
}

func (q *writeQueue) endThrottle(id tenancy.NamespaceID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.moves, id)
}

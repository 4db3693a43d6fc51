package queue

// While a push target has deliverable messages, the queue repeats its signal to the senders as a reminder. The interval between
// reminders doubles from reminderMinMS to reminderMaxMS while no sender reacts, for example because the tenant is suspended.
const (
	reminderMinMS = 1000
	reminderMaxMS = 30_000
)

// PushSignal returns the queue's name if a machine.Signal means that a push target has deliverable messages.
func PushSignal(signal string) (name string, ok bool) {
	if len(signal) < 2 || signal[0] != ID || signal[1] != targetRows {
		return "", false
	}
	return signal[2:], true
}

// PushTargetPrefix returns the common prefix of the keys under which push targets are stored in machine.TableProcedures.
func PushTargetPrefix() []byte { return []byte{ID, targetRows} }

// signalPush signals the senders if the push target can receive a message, and sets the timer that repeats the signal (Q6). A
// timer that is no longer needed is not canceled, because letting it fire once costs less than canceling it for each message.
func (q *queue) signalPush() {
	p := q.GetPush()
	if p == nil || len(q.GetRings()) == 0 || q.atLimit() {
		return
	}
	at, ok := q.nextRequestMS(q.GetPushing())
	if !ok {
		return
	}
	if now := q.tx.ClockMS(); at <= now {
		q.tx.Signal(q.pushKey(targetRows))
		at = now + doubled(reminderMinMS, p.GetReminders(), reminderMaxMS)
	}
	if p.GetWakeMs() == 0 || at < p.GetWakeMs() {
		q.cancelPushTimer()
		p.WakeMs = at
		q.tx.WakeAt(at, q.timer(timerPush, 0))
	}
}

func (q *queue) cancelPushTimer() {
	if at := q.GetPush().GetWakeMs(); at != 0 {
		q.tx.CancelWakeAt(at, q.timer(timerPush, 0))
		q.Push.WakeMs = 0
	}
}

// wakePush handles the reminder timer of a push target. It does not send the signal itself. It marks the queue as changed, and
// saving the queue then sends the signal.
func (q *queue) wakePush() {
	if at := q.GetPush().GetWakeMs(); at == 0 || at > q.tx.ClockMS() {
		return
	}
	q.change()
	q.Push.WakeMs = 0
	q.Push.Reminders++
}

// doubled doubles a value the given number of times, and caps the result at the given maximum. The value and the maximum must
// both be below 2^32.
func doubled(first uint64, times uint32, most uint64) uint64 { return min(first<<min(times, 32), most) }

package pushrules

// Policy holds a target's retry settings.
type Policy struct {
	BackoffMinMS, BackoffMaxMS, PeriodMS uint64
}

// BackoffMS returns the delay after a failed attempt, without jitter.
func (p Policy) BackoffMS(attempt uint32) uint64 {
	return doubled(p.BackoffMinMS, attempt-1, p.BackoffMaxMS)
}

// DelayMS returns Retry-After, or else the backoff with up to 20% of jitter in either direction. A hash makes the
// jitter the same on every replica.
func (p Policy) DelayMS(r Result) uint64 {
	if r.RetryAfterMS > 0 {
		return r.RetryAfterMS
	}
	hash := (r.MessageID + uint64(r.Attempt)<<20) * 0x9e3779b97f4a7c15
	return p.BackoffMS(r.Attempt) * (800 + hash>>32%401) / 1000
}

// Retries is the state of a message. The zero value is an untried message.
type Retries struct {
	// SpentMS is how much of the retry period was used before the last failure.
	SpentMS uint64
	// FailedMS is the time of the last failure, and DelayMS is the delay that followed it.
	FailedMS, DelayMS uint64
	// Unavailable is true if that was the last failure's Kind.
	Unavailable bool
}

// Counts reports whether a failure counts toward the queue's deliveries_max. Call it before Fail.
func (m *Retries) Counts(kind Kind, h *Health) bool {
	switch kind {
	case Failure:
		return true
	case NoResponse:
		return !h.Down()
	case Unavailable: // a first failure, or a success that began before it, may be the start of an outage
		return !h.Down() && m.Unavailable && h.WorkedMS >= m.FailedMS
	default:
		return false
	}
}

// Fail records a failed attempt that reached the target, and reports whether the retry period is spent. Only retry
// delays use up the period, so waiting behind a backlog or for a probe does not.
func (m *Retries) Fail(now uint64, kind Kind, delayMS uint64, p Policy) (spent bool) {
	m.SpentMS += min(m.DelayMS, now-min(now, m.FailedMS))
	m.FailedMS, m.DelayMS, m.Unavailable = now, delayMS, kind == Unavailable
	return m.SpentMS >= p.PeriodMS
}

// doubled returns first × 2^times, capped at most. Both must be below 2^32.
func doubled(first uint64, times uint32, most uint64) uint64 { return min(first<<min(times, 32), most) }

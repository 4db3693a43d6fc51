package pushrules

import (
	"cmp"
	"slices"
)

const (
	// PoisonMax is how many different messages can fail in a row before the target is considered down.
	PoisonMax = 20
	// ProbeMinMS is the shortest interval between the requests to a target that is down.
	ProbeMinMS = 1000
	// ProbeMaxMS is the longest interval between probes.
	ProbeMaxMS = 30_000

	// slowMS is how long a reduced concurrency limit lasts. A target that stays overloaded keeps renewing it.
	slowMS = 2000
	// extraEveryMS is how often a request may exceed the reduced limit. Even if slow requests fill that limit, a good
	// message gets past PoisonMax bad ones within five seconds.
	extraEveryMS = 200
)

// Kind classifies the result of a request.
type Kind int

const (
	// Success is a 2xx response.
	Success Kind = iota
	// Failure is an error response that has no other Kind.
	Failure
	// RateLimited is a 429 response.
	RateLimited
	// Unavailable is a 502, 503 or 504 response.
	Unavailable
	// NoResponse is a timeout or a broken connection.
	NoResponse
	// Unreachable is a failure to connect.
	Unreachable
)

// Throttled returns the Kind of a 429, 502, 503 or 504 response.
func Throttled(status int) Kind {
	const tooManyRequests = 429
	if status == tooManyRequests {
		return RateLimited
	}
	return Unavailable
}

// Result is a finished request.
type Result struct {
	Kind      Kind
	MessageID uint64
	// Attempt starts at 1.
	Attempt                  uint32
	DurationMS, RetryAfterMS uint64
}

// Health is the state of a target. A healthy target needs only Concurrency.
type Health struct {
	Concurrency uint32
	// Window is the reduced concurrency limit, or 0. It applies until WindowUntilMS.
	Window        uint32
	WindowUntilMS uint64
	// Suspects are the different messages that were throttled or got no response, since the last other response.
	Suspects []uint64
	// Probe is the number of the next probe, or 0 if the target is up.
	Probe uint32
	// DownMS is when the last outage was detected.
	DownMS uint64
	// ProbeMS is when the next probe, or the next request beyond Window, may start.
	ProbeMS uint64
	// HoldMS is when Retry-After ends.
	HoldMS uint64
	// Failing is true if the last request failed. The next request should then use an untried message.
	Failing bool
	// WorkedMS is the latest start of a successful request.
	WorkedMS uint64
}

// Down reports whether the target gets only probes.
func (h *Health) Down() bool { return h.Probe > 0 }

// Free returns how many requests may start now, in addition to the running ones.
func (h *Health) Free(now uint64, running uint32) uint32 {
	if running >= h.Concurrency || h.NextMS(now, running) > now {
		return 0
	}
	return max(h.limit(now), running+1) - running
}

// NextMS returns the earliest time of the next request, provided that fewer than Concurrency are running.
func (h *Health) NextMS(now uint64, running uint32) uint64 {
	if running < h.limit(now) {
		return h.HoldMS
	}
	return max(h.HoldMS, h.ProbeMS)
}

// Start records that requests have started. Probes are timed from their start, so a hanging probe does not delay the next.
func (h *Health) Start(now, probeMaxMS uint64) {
	if h.Down() {
		h.ProbeMS = now + doubled(ProbeMinMS, h.Probe, probeMaxMS)
		h.Probe++
	} else if h.Window > 0 {
		h.ProbeMS = now + extraEveryMS
	}
}

// Observe records a result.
func (h *Health) Observe(now uint64, r Result) {
	if now >= h.WindowUntilMS {
		h.Window = 0
	}
	began := now - min(now, r.DurationMS)
	if h.Failing = r.Kind != Success; !h.Failing {
		h.WorkedMS = max(h.WorkedMS, began)
	}
	switch r.Kind {
	case Success, Failure:
		if h.Suspects = nil; h.Window > 0 && h.Window < h.Concurrency {
			h.Window++
		}
	case RateLimited, Unavailable:
		if r.Attempt > 1 && !h.Down() { // or one bad message would hold the others each time that it is retried
			r.RetryAfterMS = 0
		}
		if h.suspect(r.MessageID) {
			h.slowDown(now, r.RetryAfterMS)
		}
	case NoResponse:
		h.suspect(r.MessageID)
	case Unreachable:
	}
	switch down := r.Kind == Unreachable || len(h.Suspects) > PoisonMax; {
	case down && !h.Down():
		h.Probe, h.ProbeMS, h.DownMS = 1, now+ProbeMinMS, now
	case down && r.Kind != Unreachable && r.Attempt > 1:
		// It may be poison, so it must not cost a long interval. Its own backoff limits how often this happens.
		h.ProbeMS = min(h.ProbeMS, now+ProbeMinMS)
	case r.Kind == NoResponse && began <= h.DownMS: // its connection predates the outage
	case !down && h.Down():
		h.Probe, h.ProbeMS = 0, 0
	}
}

// suspect adds a message to Suspects. It returns false if the failure says nothing new about the target.
func (h *Health) suspect(id uint64) bool {
	if len(h.Suspects) > PoisonMax {
		return true
	}
	if slices.Contains(h.Suspects, id) {
		return false
	}
	h.Suspects = append(h.Suspects, id)
	return true
}

func (h *Health) slowDown(now, retryAfterMS uint64) {
	if h.Window == 0 {
		h.ProbeMS = max(h.ProbeMS, now+extraEveryMS)
	}
	h.HoldMS = max(h.HoldMS, now+retryAfterMS)
	h.Window, h.WindowUntilMS = (cmp.Or(h.Window, h.Concurrency)+1)/2, h.HoldMS+slowMS
}

func (h *Health) limit(now uint64) uint32 {
	switch {
	case h.Down():
		return 0
	case h.Window > 0 && now < h.WindowUntilMS:
		return h.Window
	}
	return h.Concurrency
}

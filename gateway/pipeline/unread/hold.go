package unread

import (
	"sync"
	"time"

	"github.com/flotillakv/flotilla/tenancy"
)

// Refused is what callers are told if there is no room for an answer.
func (c *Part) Refused() error {
	return &tenancy.QuotaError{Limit: "unsent_answer_bytes_max", Value: uint64(c.Max()), RetryAfter: time.Second}
}

// A Hold is what one call has of its tenant's part, until it is released. A nil Hold has no bound. Safe for
// concurrent use.
type Hold struct {
	answers *Answers
	tenant  tenancy.TenantID
	copies  int // how many times an answer is in memory

	mu    sync.Mutex
	part  *Part // nil while it has nothing
	bytes int
}

// Hold makes one of a tenant's with nothing in it.
func (a *Answers) Hold(tenant tenancy.TenantID) *Hold {
	return &Hold{answers: a, tenant: tenant, copies: 1}
}

// Copies says how many times the answer is in memory, whose bytes are told from now on.
func (h *Hold) Copies(n int) {
	if h != nil {
		h.copies = n
	}
}

// Add takes room for more bytes, or returns why there is none.
func (h *Hold) Add(bytes int) error {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.resize(h.bytes + bytes*h.copies)
}

// AtLeast makes sure that the call holds at least this many bytes.
func (h *Hold) AtLeast(bytes int) error {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.resize(max(h.bytes, bytes*h.copies))
}

// Resize sets how many bytes the call holds. If there is no room for more, it keeps what it had.
func (h *Hold) Resize(bytes int) error {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.resize(bytes * h.copies)
}

// Pass returns a hold with all that this one has, which has nothing then.
func (h *Hold) Pass() *Hold {
	h.mu.Lock()
	defer h.mu.Unlock()
	passed := &Hold{answers: h.answers, tenant: h.tenant, copies: h.copies, part: h.part, bytes: h.bytes}
	h.part, h.bytes = nil, 0
	return passed
}

// Bytes is what the call has.
func (h *Hold) Bytes() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.bytes
}

// Release gives back what the call has.
func (h *Hold) Release() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	_ = h.resize(0) // which is never refused
}

// resize needs mu.
func (h *Hold) resize(bytes int) error {
	switch {
	case bytes > h.bytes:
		if h.part == nil {
			h.part = h.answers.Open(h.tenant)
		}
		if !h.part.Take(bytes - h.bytes) {
			err := h.part.Refused()
			h.closeEmpty()
			return err
		}
	case bytes < h.bytes:
		h.part.GiveBack(h.bytes - bytes)
	}
	h.bytes = bytes
	h.closeEmpty()
	return nil
}

// closeEmpty needs mu.
func (h *Hold) closeEmpty() {
	if h.part != nil && h.bytes == 0 {
		h.part.Close()
		h.part = nil
	}
}

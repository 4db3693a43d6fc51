package store

import (
	"context"
	"sync/atomic"
)

// A QueueHead speeds up the listing of records that are sorted by time and deleted from the front. Deleted records
// remain as tombstones for an hour, so listing a long queue from its start for every page takes quadratic time.
type QueueHead struct {
	// after sorts just before the previous page, if that was full. After any other page the listing starts over,
	// which finds records that were written late.
	after atomic.Pointer[string]
}

// Names lists the first names in a span.
func (h *QueueHead) Names(ctx context.Context, st *Store, s Span) ([]string, error) {
	if after := h.after.Swap(nil); after != nil && *after < s.Before { // the clock may have been set back
		s.After = max(s.After, *after)
	}
	names, err := st.Names(ctx, s)
	if err == nil && len(names) > 0 && uint64(len(names)) == s.Limit {
		h.after.Store(new(names[0][:max(len(names[0])-1, 0)]))
	}
	return names, err
}

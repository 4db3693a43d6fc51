package catalog

import (
	"context"
	"sync/atomic"
)

// A queueHead speeds up the listing of records that are sorted by time and deleted from the front. Deleted records
// remain as tombstones for an hour, so listing a long queue from its start for every page takes quadratic time.
type queueHead struct {
	// after sorts just before the previous page, if that was full. After any other page the listing starts over,
	// which finds records that were written late.
	after atomic.Pointer[string]
}

// names lists the first names in a span.
func (h *queueHead) names(ctx context.Context, st *store, s span) ([]string, error) {
	if after := h.after.Swap(nil); after != nil && *after < s.before { // the clock may have been set back
		s.after = max(s.after, *after)
	}
	names, err := st.names(ctx, s)
	if err == nil && len(names) > 0 && uint64(len(names)) == s.limit {
		h.after.Store(new(names[0][:max(len(names[0])-1, 0)]))
	}
	return names, err
}

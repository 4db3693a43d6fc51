package watch

import (
	"sort"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// recentEvents caches a feed's newest events while it has lagging watches. A thousand slightly slow watches on one prefix then
// share the events, as live watches do, instead of each reading them from disk.
//
// W3: the cache holds every event of the namespace in the range of revisions that its fields from and upTo describe. Both ends
// are inclusive. If the cache is unused, from is 0.
type recentEvents struct {
	from   mvcc.Revision
	upTo   mvcc.Revision
	events []*Event
	bytes  int
}

// countBehind records whether a watch is lagging, and drops the recent events once no watch is. The caller must hold mu.
func (f *feed) countBehind(w *watcher, behind bool) {
	if w.counted == behind {
		return
	}
	w.counted = behind
	if behind {
		if f.behind == nil {
			f.behind = make(map[*watcher]struct{})
		}
		f.behind[w] = struct{}{}
		return
	}
	if delete(f.behind, w); len(f.behind) == 0 {
		f.behind = nil // a map does not shrink
		f.forget()
	}
}

// forget drops the recent events. The caller must hold mu.
func (f *feed) forget() {
	f.account.recent.Add(-int64(f.recent.bytes))
	f.recent = recentEvents{}
}

// remember adds the events of a parcel to the cache of recent events, after the worker has matched them to the watches. The
// caller must hold mu.
func (f *feed) remember(p *parcel) {
	r := &f.recent
	if len(f.behind) == 0 || r.from == 0 && len(p.events) == 0 {
		return
	}

	if r.from == 0 {
		r.from = p.events[0].Revision
	}
	r.upTo = p.revision
	r.events = append(r.events, p.events...)
	had := r.bytes
	r.bytes += p.bytes

	// The limit is lower if the tenant's other namespaces have used up most of its allowance.
	others := int(f.account.recent.Load()) - had
	most := min(f.hub.cfg.RecentBytesMax, max(f.hub.cfg.TenantRecentBytesMax-others, 0))
	drop := 0
	for drop < len(r.events) && r.bytes > most {
		// Evict whole revisions only.
		revision := r.events[drop].Revision
		for drop < len(r.events) && r.events[drop].Revision == revision {
			r.bytes -= r.events[drop].size()
			drop++
		}
		r.from = revision + 1
	}

	f.account.recent.Add(int64(r.bytes - had))
	// The memory of the evicted events' slots at the start of the array is freed when append next reallocates the array.
	r.events = r.events[drop:]
}

// recentPage is like readPage, but reads from the recent events. It returns false if they do not cover the request.
func (f *feed) recentPage(w *watcher, from position, to mvcc.Revision) (page, bool) {
	f.mu.Lock()
	recent := f.recent
	f.mu.Unlock()
	if recent.from == 0 || from.revision < recent.from || from.revision > recent.upTo ||
		to > recent.upTo || f.hub.closed() != nil {
		return page{}, false
	}
	if to == 0 {
		to = recent.upTo
	}

	// The array is shared with the worker. Reading it without the lock is safe because the worker only appends.
	events := recent.events
	events = events[sort.Search(len(events), func(i int) bool { return !events[i].position().before(from) }):]
	p := page{next: position{revision: to + 1}, done: true, newest: recent.upTo}
	last := from.revision
	for i, e := range events {
		if e.Revision > to {
			break
		}
		full := p.bytes >= answerBytesMax || i >= pageEventsMax
		if full && e.Revision != last {
			p.next, p.done = position{revision: e.Revision}, false
			break
		}
		last, p.scanned = e.Revision, i+1
		if !w.covers(e.Key) || !w.wants(e) {
			continue
		}
		if full && w.fragment {
			p.next, p.done = e.position(), false
			p.split = len(p.events) > 0 && p.events[len(p.events)-1].Revision == e.Revision
			break
		}
		p.events = append(p.events, e)
		p.bytes += e.answerBytes(w.prevKV)
	}
	return p, true
}

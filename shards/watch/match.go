package watch

import (
	"slices"
	"sort"
)

// matchesMax limits the pairs of an event and a key range that one parcel can match, and with them the memory and the time that
// matching takes. Beyond it, the watches read the parcel from the recent events, each at the pace of its client.
const matchesMax = 1 << 20

// match adds events to the buffers of the matching watches. It first collects the events of each key range, and then pushes them all
// at once, so that a buffer never holds part of a revision. The watches of a range share one list.
func (f *feed) match(events []*Event) {
	matches := 0
	for i := 0; i < len(events) && matches <= matchesMax; i++ {
		f.index.find(events[i].Key, func(g *group) {
			if len(g.staged) == 0 {
				f.touched = append(f.touched, g)
			}
			g.staged = append(g.staged, events[i])
			matches++
		})
	}
	for i, g := range f.touched {
		if matches <= matchesMax {
			f.pushStaged(g)
		}
		g.staged, f.touched[i] = nil, nil
	}
	if f.touched = f.touched[:0]; matches > matchesMax {
		f.hub.metrics.overflows.Inc()
		f.toHistory()
	}
}

func (f *feed) pushStaged(g *group) {
	all := listOf(g.staged)
	var puts, deletes *eventList
	for _, w := range slices.Backward(g.watches) { // backwards, because a watch that overflows is replaced by the last
		list := all
		switch {
		case w.noPut && w.noDelete:
			continue
		case w.noDelete:
			list = all.filtered(&puts, false)
		case w.noPut:
			list = all.filtered(&deletes, true)
		}
		if len(list.events) > 0 && list.events[0].Revision < w.liveFrom {
			list = listOf(list.events[sort.Search(len(list.events), func(i int) bool { return list.events[i].Revision >= w.liveFrom }):])
		}
		if len(list.events) > 0 && !w.stream.push(w, list) {
			f.hub.metrics.overflows.Inc()
			f.index.remove(w)
			f.countBehind(w, true)
		}
	}
}

// An eventList is shared by several watches, so nobody may modify it. It has no spare capacity, so that an append copies it.
type eventList struct {
	events []*Event
	bytes  int
}

func listOf(events []*Event) eventList {
	list := eventList{events: slices.Clip(events)}
	for _, e := range events {
		list.bytes += e.size()
	}
	return list
}

// filtered returns only the deletions or only the puts, and keeps the result in cached.
func (l eventList) filtered(cached **eventList, deletes bool) eventList {
	if *cached == nil {
		*cached = new(listOf(slices.DeleteFunc(slices.Clone(l.events), func(e *Event) bool { return e.IsDelete() != deletes })))
	}
	return **cached
}

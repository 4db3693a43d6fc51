package queue

import (
	"cmp"
	"math"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

const (
	groupsListedDefault = 20
	// candidatesMax limits how many lanes a listing considers.
	candidatesMax = 1000
)

func declareListGroups(number uint8) procedure.Declaration[*flotillav1.ListGroupsRequest] {
	d := declare(number, receives, func(req *flotillav1.ListGroupsRequest) error {
		return cmp.Or(
			checkGrouped(req),
			checkGroup(req.GetAfter()),
			procedure.CheckSize("list_groups_max", int(req.GetLimit()), listMax, "use a lower limit"),
			procedure.Require(req.Group == nil || !req.GetOverridden(), "group", "cannot be combined with overridden"),
			procedure.Require(req.After == nil || req.GetOverridden(), "after", "requires overridden"),
		)
	}).Inspecting()
	d.Level = levelPauses
	return d
}

func listGroups(rows procedure.Rows, req *flotillav1.ListGroupsRequest) (*flotillav1.ListGroupsResponse, error) {
	q, response := openQueue(rows, req.GetQueue()), &flotillav1.ListGroupsResponse{}
	r := &ranking{q: q, rows: rows, limit: cmp.Or(int(req.GetLimit()), groupsListedDefault), priorities: q.prioritiesInUse(rows), seen: map[string]bool{}}
	switch {
	case req.Group != nil:
		response.Groups = append(response.Groups, r.count(req.GetGroup()))
	case req.GetOverridden():
		for _, name := range q.overriddenGroups(rows, req.After, r.limit+1) {
			response.Groups = append(response.Groups, r.count(name))
		}
	default:
		response.Approximate = !r.search()
		response.Groups = r.top
	}
	if response.More = len(response.GetGroups()) > r.limit; response.GetMore() {
		response.Groups = response.GetGroups()[:r.limit]
	}
	for _, g := range response.GetGroups() {
		r.describe(g)
	}
	return response, nil
}

// prioritiesInUse returns the priorities that have lanes.
func (q *queue) prioritiesInUse(rows procedure.Rows) (used []uint32) {
	for priority := range uint32(priorities) {
		for range rows.Visit(q.laneKey(laneID{priority: priority}), q.laneKey(laneID{priority: priority + 1})) {
			used = append(used, priority)
			break
		}
	}
	return used
}

// overriddenGroups returns the names of up to most groups that have an override, in byte order.
func (q *queue) overriddenGroups(rows procedure.Rows, after *string, most int) (names []string) {
	all := q.overrideKey("")
	start := all
	if after != nil {
		start = q.overrideKey(*after + "\x00")
	}
	for key, row := range rows.Visit(start, append(q.overrideKey(""), procedure.NameEnd)) {
		name := string(key[len(all):])
		q.cacheOverride(name, procedure.DecodeRow[internalv1.QueueOverride](row))
		if names = append(names, name); len(names) == most {
			break
		}
	}
	return names
}

// A ranking finds the groups with the largest backlogs.
type ranking struct {
	q          *queue
	rows       procedure.Rows
	priorities []uint32
	limit      int
	// top holds the best groups so far, in order. It has one more than the limit if there are more.
	top        []*flotillav1.QueueGroup
	seen       map[string]bool
	candidates int
}

// search fills r.top. It reports whether it is certain that no omitted group has a larger backlog than a listed one.
func (r *ranking) search() (exact bool) {
	q := r.q
	r.consider("")
	complete := q.GetIndexed() && !q.GetBackfilling()
	index := q.key(sizeRows, 0)
	for key := range r.rows.Visit(index, q.key(sizeRows+1, 0)) {
		if exact = complete && r.beats(largestOf(uint32(^key[len(index)]))); exact || r.candidates == candidatesMax {
			return exact
		}
		r.consider(string(key[len(index)+2:]))
	}

	largest := uint64(math.MaxUint32)
	if complete {
		largest = largestOf(0)
	}
	lanes := q.key(laneRows, 0)
	for key := range r.rows.Visit(lanes, q.key(laneRows+1, 0)) {
		group := string(key[len(lanes)+1:])
		if r.seen[group] { // each candidate has at most one lane per priority, so this is bounded too
			continue
		}
		if exact = r.beats(largest); exact || r.candidates == candidatesMax {
			return exact
		}
		r.consider(group)
	}
	return true
}

// beats reports whether the list is full, and a group whose lanes have at most the given size cannot have a larger backlog than any
// group in it.
func (r *ranking) beats(laneSize uint64) bool {
	return len(r.top) > r.limit && r.top[r.limit-1].GetReady() >= laneSize*uint64(len(r.priorities))
}

func (r *ranking) consider(name string) {
	if r.seen[name] {
		return
	}
	r.seen[name] = true
	r.candidates++
	g := r.count(name)
	if g.GetReady()+g.GetInFlight() == 0 {
		return
	}
	at, _ := slices.BinarySearchFunc(r.top, g, func(a, b *flotillav1.QueueGroup) int {
		return cmp.Or(cmp.Compare(b.GetReady(), a.GetReady()), cmp.Compare(b.GetInFlight(), a.GetInFlight()), cmp.Compare(a.GetName(), b.GetName()))
	})
	r.top = slices.Insert(r.top, at, g)
	r.top = r.top[:min(len(r.top), r.limit+1)]
}

// count returns a group with its numbers of messages.
func (r *ranking) count(name string) *flotillav1.QueueGroup {
	g := &flotillav1.QueueGroup{Name: name}
	for _, priority := range r.priorities {
		l := r.q.lane(laneID{priority, name})
		g.Ready += l.waiting()
		g.InFlight += l.GetInFlight()
	}
	return g
}

// describe adds the fields that are worth reading only for a listed group.
func (r *ranking) describe(g *flotillav1.QueueGroup) {
	o := r.q.override(g.GetName())
	g.Pause, g.Limits = o.GetPause(), o.GetLimits()
	var oldest uint64
	for _, priority := range r.priorities {
		l := r.q.lane(laneID{priority, g.GetName()})
		if g.Stopped = g.GetStopped() || l.GetStopped(); l.waiting() > 0 {
			oldest = earlier(oldest, r.q.headSentMS(l))
		}
	}
	g.OldestAt = timeIfSet(oldest)
}

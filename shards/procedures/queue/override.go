package queue

import (
	"cmp"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A group that is paused or has its own limits has an override row. These rows have a generation number of their own, so they
// survive a purge, and the removal of the queue deletes them like a purged generation (Q4).

// overridesMax limits the groups of a queue that are paused or have their own limits.
const overridesMax = 10_000

func checkSetGroupLimits(req *flotillav1.SetGroupLimitsRequest) error {
	return cmp.Or(checkGrouped(req), checkInFlightMax("in_flight_max", req.GetInFlightMax()), checkRate("deliveries_per_second", req.GetDeliveriesPerSecond()))
}

func setGroupLimits(tx procedure.Tx, req *flotillav1.SetGroupLimitsRequest) (*flotillav1.SetGroupLimitsResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	if err := procedure.Require(req.GetInFlightMax() == 0 || !q.GetSettings().GetFifo(), "in_flight_max", notForFIFO); err != nil {
		return nil, err
	}
	current := q.override(req.GetGroup()).GetLimits()
	if req.IfLimits != nil && boundsFrom(req.GetIfLimits()) != boundsFrom(current) {
		return nil, errOtherLimits
	}

	limits := &flotillav1.GroupLimits{InFlightMax: current.GetInFlightMax(), DeliveriesPerSecond: current.GetDeliveriesPerSecond()}
	if req.InFlightMax != nil {
		limits.InFlightMax = req.GetInFlightMax()
	}
	if req.DeliveriesPerSecond != nil {
		limits.DeliveriesPerSecond = max(req.GetDeliveriesPerSecond(), 0) // not -0
	}
	response := &flotillav1.SetGroupLimitsResponse{Limits: limits}
	if boundsFrom(limits) == boundsFrom(current) {
		return response, nil
	}
	if err := q.checkSpace(new(req.GetGroup())); err != nil {
		return nil, err
	}

	q.change()
	q.changeOverride(req.GetGroup(), func(o *internalv1.QueueOverride) {
		if o.Limits = limits; boundsFrom(limits) == (bounds{}) {
			o.Limits = nil
		}
	})
	s.save()
	return response, nil
}

func boundsFrom(limits *flotillav1.GroupLimits) bounds {
	return bounds{inFlight: limits.GetInFlightMax(), perSecond: limits.GetDeliveriesPerSecond()}
}

// checkSpace returns an error if the queue cannot store an override for a group, or its own pause if group is nil. A full namespace
// accepts them for a queue that exists and for a group that has messages, which bounds them by the data that it already has.
func (q *queue) checkSpace(group *string) error {
	if group != nil && q.override(*group) != nil {
		return nil
	}
	if group != nil && q.GetOverrides() >= overridesMax {
		return errTooManyOverrides
	}
	if q.tx.Full() && (q.GetLife() == 0 || group != nil && !q.hasMessagesOf(*group)) {
		return errNoSpace
	}
	return nil
}

func (q *queue) hasMessagesOf(group string) bool {
	for _, l := range q.lanesOf(group) {
		if l.size() > 0 {
			return true
		}
	}
	return false
}

// override returns a group's override, or nil if it has none.
func (q *queue) override(group string) *internalv1.QueueOverride {
	if q.GetOverrides() == 0 {
		return nil
	}
	o, ok := q.overrides[group]
	if !ok {
		o = procedure.ReadRow[internalv1.QueueOverride](q.rows, q.overrideKey(group))
		q.cacheOverride(group, o)
	}
	return o
}

func (q *queue) cacheOverride(group string, o *internalv1.QueueOverride) {
	if q.overrides == nil {
		q.overrides = make(map[string]*internalv1.QueueOverride)
	}
	q.overrides[group] = o
}

// changeOverride edits a group's override, and deletes it if nothing is left. Saving the queue then applies it to the group's lanes.
func (q *queue) changeOverride(group string, edit func(*internalv1.QueueOverride)) {
	q.group(group) // records the capacity before the change
	q.groupLimitsChanged = true
	o := q.override(group)
	if o == nil {
		if q.GetOverrides() == 0 {
			q.OverridesLife = q.tx.NextToken()
		}
		o = &internalv1.QueueOverride{}
		q.Overrides++
	}
	if edit(o); o.GetPause() != nil || o.GetLimits() != nil {
		q.cacheOverride(group, o)
		procedure.WriteRow(q.tx, q.overrideKey(group), o)
		return
	}
	q.cacheOverride(group, nil)
	q.tx.DeleteRow(q.overrideKey(group))
	if q.Overrides--; q.GetOverrides() == 0 {
		q.OverridesLife = 0
	}
}

// dropControls deletes the pause and the overrides of a queue that is being removed.
func (q *queue) dropControls() {
	if q.paused() {
		q.tx.DeleteRow(pauseKey(q.name))
	}
	if q.GetOverrides() > 0 {
		generation(q.tx, q.name, q.GetOverridesLife()).startRemoval()
	}
}

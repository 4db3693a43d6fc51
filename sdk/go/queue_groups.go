package flotilla

import (
	"context"
	"iter"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// groupsPageMax is the server's limit on groups per response.
const groupsPageMax = 100

// QueueGroup contains the statistics, the pause and the limit overrides of one message group.
type QueueGroup struct {
	// Name is the group's name, as in SendOptions.Group.
	Name string
	// Ready and InFlight count the messages in each state. Delayed messages are not included.
	Ready, InFlight int
	// OldestAt is when the oldest waiting message became available, or zero if there is none.
	OldestAt time.Time
	// Stopped is true if the FIFO group is stopped. See QueueSettings.Stops.
	Stopped bool
	// Pause is nil unless the group itself is paused.
	Pause *QueuePause
	// Limits contains the group's overrides.
	Limits GroupLimits
}

// GroupLimits overrides the queue's limits per group for one group. 0 means that the queue's setting applies.
type GroupLimits struct {
	// InFlightMax replaces QueueSettings.GroupInFlightMax.
	InFlightMax int
	// DeliveriesPerSecond replaces QueueSettings.GroupDeliveriesPerSecond.
	DeliveriesPerSecond float64
}

func queueGroup(g *flotillav1.QueueGroup) *QueueGroup {
	return &QueueGroup{
		Name: g.GetName(), Ready: int(g.GetReady()), InFlight: int(g.GetInFlight()), OldestAt: timeOf(g.GetOldestAt()),
		Stopped: g.GetStopped(), Pause: queuePause(g.GetPause()), Limits: groupLimits(g.GetLimits()),
	}
}

func groupLimits(l *flotillav1.GroupLimits) GroupLimits {
	return GroupLimits{InFlightMax: int(l.GetInFlightMax()), DeliveriesPerSecond: l.GetDeliveriesPerSecond()}
}

// GroupList is the result of Queue.Groups.
type GroupList struct {
	// Groups is sorted by descending backlog.
	Groups []*QueueGroup
	// More is true if the queue has more groups.
	More bool
	// Approximate is true if an omitted group may have a larger backlog than a listed one. The counts are always exact.
	Approximate bool
}

// Groups returns the groups with the largest backlogs. The limit defaults to 20, up to 100.
func (q *Queue) Groups(ctx context.Context, limit int) (*GroupList, error) {
	response, err := q.listGroups(ctx, &flotillav1.ListGroupsRequest{Limit: limitOf(max(0, limit))})
	if err != nil {
		return nil, err
	}
	found := &GroupList{More: response.GetMore(), Approximate: response.GetApproximate()}
	for _, g := range response.GetGroups() {
		found.Groups = append(found.Groups, queueGroup(g))
	}
	return found, nil
}

// Group returns one group, even if it has no messages.
func (q *Queue) Group(ctx context.Context, name string) (*QueueGroup, error) {
	response, err := q.listGroups(ctx, &flotillav1.ListGroupsRequest{Group: &name})
	if err != nil {
		return nil, err
	}
	if len(response.GetGroups()) == 0 {
		return &QueueGroup{Name: name}, nil
	}
	return queueGroup(response.GetGroups()[0]), nil
}

// OverriddenGroups iterates over the groups that are paused or override a limit, sorted by name. Iteration stops after an error.
func (q *Queue) OverriddenGroups(ctx context.Context) iter.Seq2[*QueueGroup, error] {
	return list(func(after *flotillav1.QueueGroup) (*flotillav1.ListGroupsResponse, error) {
		req := &flotillav1.ListGroupsRequest{Overridden: true, Limit: groupsPageMax}
		if after != nil {
			req.After = new(after.GetName())
		}
		return q.listGroups(ctx, req)
	}, (*flotillav1.ListGroupsResponse).GetGroups, queueGroup)
}

// GroupLimitsChange is the argument of Queue.SetGroupLimits. A nil field does not change, and 0 removes the override.
type GroupLimitsChange struct {
	// InFlightMax is the group's concurrency limit. It is not available for FIFO queues.
	InFlightMax *int
	// DeliveriesPerSecond is the group's rate limit, which can be fractional.
	DeliveriesPerSecond *float64
}

// SetGroupLimits overrides the limits of one group, and returns its overrides after the change.
//
//	_, err := queue.SetGroupLimits(ctx, "acme", flotilla.GroupLimitsChange{InFlightMax: new(2)})
func (q *Queue) SetGroupLimits(ctx context.Context, group string, change GroupLimitsChange) (GroupLimits, error) {
	req := &flotillav1.SetGroupLimitsRequest{
		Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Group: group, DeliveriesPerSecond: change.DeliveriesPerSecond,
	}
	if change.InFlightMax != nil {
		req.InFlightMax = new(limitOf(*change.InFlightMax))
	}
	response, err := callWithRetry(ctx, q.client, req, q.client.queues.SetGroupLimits)
	return groupLimits(response.GetLimits()), err
}

func (q *Queue) listGroups(ctx context.Context, req *flotillav1.ListGroupsRequest) (*flotillav1.ListGroupsResponse, error) {
	req.Namespace, req.Queue = q.namespace, q.name
	return readWithRetry(ctx, q.client, req, q.client.queues.ListGroups)
}

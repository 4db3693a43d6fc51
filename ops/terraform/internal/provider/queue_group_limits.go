package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	queues "github.com/flotillakv/flotilla/shards/procedures/queue"
)

// queueGroupLimits is separate from the queue, so that an apply leaves the overrides of other groups alone.
type queueGroupLimits struct {
	Namespace           string        `tfsdk:"namespace"`
	Queue               string        `tfsdk:"queue"`
	Group               string        `tfsdk:"group"`
	InFlightMax         types.Int64   `tfsdk:"in_flight_max"`
	DeliveriesPerSecond types.Float64 `tfsdk:"deliveries_per_second"`
}

func (*queueGroupLimits) schema() schema.Schema {
	return schema.Schema{
		Description: "Overrides a queue's limits per group for one message group. It never changes a pause. " +
			"Import ID: `NAMESPACE/QUEUE/GROUP`, or `NAMESPACE/QUEUE//GROUP` if the group contains a slash.",
		Attributes: map[string]schema.Attribute{
			"namespace":             namespaceArgument(),
			"queue":                 nameArgument("The queue's name."),
			"group":                 replacing(schema.StringAttribute{Required: true, Description: "The message group. The empty group contains the messages without one."}),
			"in_flight_max":         countArgument("The group's concurrency limit. 0 uses the queue's `group_in_flight_max`.", 0, 0),
			"deliveries_per_second": rateArgument("The group's rate limit. 0 uses the queue's `group_deliveries_per_second`."),
		},
	}
}

func (l *queueGroupLimits) identify(id string) error {
	namespace, rest, _ := strings.Cut(id, "/")
	queue, group, found := strings.Cut(rest, "//")
	if !found {
		queue, group, found = strings.CutLast(rest, "/")
	}
	if namespace == "" || queue == "" || !found {
		return fmt.Errorf("invalid ID %q: expected NAMESPACE/QUEUE/GROUP, such as default/mails/acme", id)
	}
	l.Namespace, l.Queue, l.Group = namespace, queue, group
	return nil
}

func (l *queueGroupLimits) check(context.Context, *api.Client, *queueGroupLimits) error {
	limits := l.limits()
	if proto.Size(limits) == 0 && !l.InFlightMax.IsUnknown() && !l.DeliveriesPerSecond.IsUnknown() {
		return errors.New("set in_flight_max or deliveries_per_second")
	}
	// An override has the same bounds as the queue's own limit with that name.
	settings := &flotillav1.QueueSettings{InFlightMax: limits.GetInFlightMax(), DeliveriesPerSecond: limits.GetDeliveriesPerSecond()}
	return cmp.Or(
		checkName("namespace", l.Namespace),
		queues.CheckNewQueue(&flotillav1.SetQueueRequest{Queue: cmp.Or(l.Queue, unknownName), Settings: settings}),
		queues.CheckMessage(cmp.Or(l.Queue, unknownName), &flotillav1.NewMessage{Group: l.Group}),
	)
}

func (l *queueGroupLimits) read(ctx context.Context, c *api.Client) error {
	response, err := c.Queues.ListGroups(ctx, &flotillav1.ListGroupsRequest{Namespace: l.Namespace, Queue: l.Queue, Group: &l.Group})
	if err != nil {
		return err
	}
	if len(response.GetGroups()) == 0 || proto.Size(response.GetGroups()[0].GetLimits()) == 0 {
		return errNotFound
	}
	limits := response.GetGroups()[0].GetLimits()
	l.InFlightMax = types.Int64Value(int64(limits.GetInFlightMax()))
	readRate(&l.DeliveriesPerSecond, limits.GetDeliveriesPerSecond())
	return nil
}

func (l *queueGroupLimits) create(ctx context.Context, c *api.Client) error {
	return l.set(ctx, c, l.limits(), &flotillav1.GroupLimits{})
}

func (l *queueGroupLimits) update(ctx context.Context, c *api.Client, prior *queueGroupLimits) error {
	return l.set(ctx, c, l.limits(), prior.limits())
}

func (l *queueGroupLimits) delete(ctx context.Context, c *api.Client) error {
	return l.set(ctx, c, nil, nil)
}

// set replaces both overrides. Unless expected is nil, it requires those to be the current overrides.
func (l *queueGroupLimits) set(ctx context.Context, c *api.Client, limits, expected *flotillav1.GroupLimits) error {
	_, err := c.Queues.SetGroupLimits(ctx, &flotillav1.SetGroupLimitsRequest{
		Namespace: l.Namespace, Queue: l.Queue, Group: l.Group, IfLimits: expected,
		InFlightMax: new(limits.GetInFlightMax()), DeliveriesPerSecond: new(limits.GetDeliveriesPerSecond()),
	})
	return err
}

func (l *queueGroupLimits) limits() *flotillav1.GroupLimits {
	return &flotillav1.GroupLimits{InFlightMax: uint32(l.InFlightMax.ValueInt64()), DeliveriesPerSecond: l.DeliveriesPerSecond.ValueFloat64()}
}

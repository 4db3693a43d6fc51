package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	queues "github.com/flotillakv/flotilla/shards/procedures/queue"
)

type queue struct {
	Namespace                string        `tfsdk:"namespace"`
	Name                     string        `tfsdk:"name"`
	Visibility               types.String  `tfsdk:"visibility"`
	Retention                types.String  `tfsdk:"retention"`
	JobRetention             types.String  `tfsdk:"job_retention"`
	AttemptTimeout           types.String  `tfsdk:"attempt_timeout"`
	Delay                    types.String  `tfsdk:"delay"`
	DedupWindow              types.String  `tfsdk:"dedup_window"`
	DeliveriesMax            types.Int64   `tfsdk:"deliveries_max"`
	DeadLetterQueue          types.String  `tfsdk:"dead_letter_queue"`
	MessagesMax              uint64        `tfsdk:"messages_max"`
	FIFO                     types.Bool    `tfsdk:"fifo"`
	Stops                    bool          `tfsdk:"stops"`
	InFlightMax              uint32        `tfsdk:"in_flight_max"`
	GroupInFlightMax         uint32        `tfsdk:"group_in_flight_max"`
	DeliveriesPerSecond      types.Float64 `tfsdk:"deliveries_per_second"`
	GroupDeliveriesPerSecond types.Float64 `tfsdk:"group_deliveries_per_second"`
	ForceDestroy             bool          `tfsdk:"force_destroy"`
	Version                  uint64        `tfsdk:"version"`
}

// The server applies these defaults, but does not return them.
const (
	visibilityDefault  = "30s"
	dedupWindowDefault = "5m"
)

func (*queue) schema() schema.Schema {
	return schema.Schema{
		Description: "A queue and its settings. An update never ends a pause. Import ID: `NAMESPACE/NAME`.",
		Attributes: map[string]schema.Attribute{
			"namespace":                   namespaceArgument(),
			"name":                        nameArgument("The queue's name."),
			"visibility":                  durationArgument("The visibility timeout.", visibilityDefault),
			"retention":                   formatted(durationFormat, nullableArgument("How long to keep a message. By default, forever.")),
			"job_retention":               formatted(durationFormat, nullableArgument("Tracks new messages as jobs, and keeps a finished job for this long. By default, jobs are not tracked.")),
			"attempt_timeout":             formatted(durationFormat, nullableArgument("The time limit per attempt, from `1s` to `7d`. By default, there is none.")),
			"delay":                       durationArgument("The delay between sending and delivery.", "0s"),
			"dedup_window":                durationArgument("How long deduplication IDs are remembered.", dedupWindowDefault),
			"deliveries_max":              countArgument("The delivery attempts before a message is dead-lettered. 0 is unlimited.", 0, 0),
			"dead_letter_queue":           nullableArgument("The dead-letter queue. Required with `deliveries_max`."),
			"messages_max":                countArgument("The queue's capacity. 0 uses the tenant's limit.", 0, 0),
			"fifo":                        boolArgument("Delivers each group's messages in order. It can change only while the queue is empty."),
			"stops":                       boolArgument("Stops a FIFO group when a message runs out of delivery attempts."),
			"in_flight_max":               countArgument("The concurrency limit. 0 is unlimited.", 0, 0),
			"group_in_flight_max":         countArgument("The concurrency limit per group. 0 is unlimited.", 0, 0),
			"deliveries_per_second":       rateArgument("The rate limit. 0 is unlimited."),
			"group_deliveries_per_second": rateArgument("The rate limit per group. 0 is unlimited."),
			"force_destroy":               boolArgument("Allows destroying the queue while it has messages."),
			"version":                     versionAttribute(),
		},
	}
}

func (q *queue) identify(id string) (err error) {
	q.Namespace, q.Name, err = splitID(id)
	return err
}

func (q *queue) check(context.Context, *api.Client, *queue) error {
	// The substitutes for the two names must differ from each other, and from any name that is in use.
	req := &flotillav1.SetQueueRequest{Queue: cmp.Or(q.Name, "(unknown queue)"), Settings: q.settings()}
	if q.DeadLetterQueue.IsUnknown() {
		req.Settings.DeadLetterQueue = "(unknown dead-letter queue)"
	}
	if q.FIFO.IsUnknown() {
		req.Settings.Fifo = q.Stops
	}
	if q.DeliveriesMax.IsUnknown() && q.Stops {
		req.Settings.DeliveriesMax = 1
	}
	return cmp.Or(checkName("namespace", q.Namespace), queues.CheckNewQueue(req))
}

func (q *queue) read(ctx context.Context, c *api.Client) error {
	got, err := q.get(ctx, c)
	if err != nil {
		return err
	}
	if q.Version = got.GetVersion(); q.Version == 0 {
		return errNotFound
	}
	s := got.GetQueue().GetSettings()
	readDuration(&q.Visibility, s.GetVisibility(), visibilityDefault)
	readDuration(&q.Retention, s.GetRetention(), "")
	readDuration(&q.JobRetention, s.GetJobRetention(), "")
	readDuration(&q.AttemptTimeout, s.GetAttemptTimeout(), "")
	readDuration(&q.Delay, s.GetDelay(), "0s")
	readDuration(&q.DedupWindow, s.GetDedupWindow(), dedupWindowDefault)
	readRate(&q.DeliveriesPerSecond, s.GetDeliveriesPerSecond())
	readRate(&q.GroupDeliveriesPerSecond, s.GetGroupDeliveriesPerSecond())
	q.DeliveriesMax, q.DeadLetterQueue = types.Int64Value(int64(s.GetDeliveriesMax())), nullIfEmpty(s.GetDeadLetterQueue())
	q.MessagesMax, q.FIFO, q.Stops = s.GetMessagesMax(), types.BoolValue(s.GetFifo()), s.GetStops()
	q.InFlightMax, q.GroupInFlightMax = s.GetInFlightMax(), s.GetGroupInFlightMax()
	return nil
}

// create adopts a queue that has no settings. Such a queue exists because an application has already sent to it.
func (q *queue) create(ctx context.Context, c *api.Client) error {
	got, err := q.get(ctx, c)
	if err != nil {
		return err
	}
	if proto.Size(got.GetQueue().GetSettings()) > 0 {
		return errExists
	}
	return q.update(ctx, c, &queue{Version: got.GetVersion()})
}

func (q *queue) update(ctx context.Context, c *api.Client, prior *queue) error {
	if err := q.checkServer(ctx, c); err != nil {
		return err
	}
	req := &flotillav1.SetQueueRequest{Namespace: q.Namespace, Queue: q.Name, IfVersion: &prior.Version, Settings: q.settings()}
	fields := req.GetSettings().ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() { // without the list, the server keeps the newer settings that are unset
		req.UpdateFields = append(req.UpdateFields, string(fields.Get(i).Name()))
	}
	if _, err := c.Queues.SetQueue(ctx, req); err != nil {
		return err
	}
	got, err := q.get(ctx, c)
	q.Version = got.GetVersion()
	return err
}

// checkServer fails if the server would store attempt_timeout without enforcing it. The setting was added together with ListGroups.
func (q *queue) checkServer(ctx context.Context, c *api.Client) error {
	if q.AttemptTimeout.IsNull() {
		return nil
	}
	_, err := c.Queues.ListGroups(ctx, &flotillav1.ListGroupsRequest{Namespace: q.Namespace, Queue: q.Name, Limit: 1})
	if connect.CodeOf(err) == connect.CodeUnimplemented {
		return errors.New("attempt_timeout: the server does not support a time limit per attempt: upgrade the cluster")
	}
	return err
}

func (q *queue) delete(ctx context.Context, c *api.Client) error {
	// IfEmpty makes the check atomic. This one provides the count and the advice for the error message.
	got, err := q.get(ctx, c)
	if err != nil {
		return err
	}
	if n := messages(got.GetQueue()); n > 0 && !q.ForceDestroy {
		return fmt.Errorf("queue %q is not empty (messages: %d): %s", q.Name, n, forceDestroyAdvice)
	}
	_, err = c.Queues.PurgeQueue(ctx, &flotillav1.PurgeQueueRequest{Namespace: q.Namespace, Queue: q.Name, Remove: true, IfEmpty: !q.ForceDestroy})
	return err
}

func (q *queue) settings() *flotillav1.QueueSettings {
	return &flotillav1.QueueSettings{
		Visibility: durationOf(q.Visibility), Retention: durationOf(q.Retention), Delay: durationOf(q.Delay), DedupWindow: durationOf(q.DedupWindow),
		DeliveriesMax: uint32(q.DeliveriesMax.ValueInt64()), DeadLetterQueue: q.DeadLetterQueue.ValueString(), MessagesMax: q.MessagesMax,
		Fifo: q.FIFO.ValueBool(), Stops: q.Stops, InFlightMax: q.InFlightMax, GroupInFlightMax: q.GroupInFlightMax, JobRetention: durationOf(q.JobRetention),
		DeliveriesPerSecond: q.DeliveriesPerSecond.ValueFloat64(), GroupDeliveriesPerSecond: q.GroupDeliveriesPerSecond.ValueFloat64(),
		AttemptTimeout: durationOf(q.AttemptTimeout),
	}
}

func (q *queue) get(ctx context.Context, c *api.Client) (*flotillav1.GetQueueResponse, error) {
	return c.Queues.GetQueue(ctx, &flotillav1.GetQueueRequest{Namespace: q.Namespace, Queue: q.Name})
}

func messages(q *flotillav1.Queue) uint64 { return q.GetReady() + q.GetInFlight() + q.GetDelayed() }

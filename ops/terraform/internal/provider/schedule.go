package provider

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/hashicorp/terraform-plugin-framework-validators/stringvalidator"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	schedules "github.com/flotillakv/flotilla/shards/procedures/schedule"
)

type schedule struct {
	Namespace  string            `tfsdk:"namespace"`
	Name       string            `tfsdk:"name"`
	Cron       types.String      `tfsdk:"cron"`
	Every      types.String      `tfsdk:"every"`
	At         types.String      `tfsdk:"at"`
	Zone       types.String      `tfsdk:"zone"`
	Queue      string            `tfsdk:"queue"`
	Body       string            `tfsdk:"body"`
	Attributes map[string]string `tfsdk:"attributes"`
	Group      types.String      `tfsdk:"group"`
	Priority   uint32            `tfsdk:"priority"`
	Overlap    string            `tfsdk:"overlap"`
	CatchUp    uint32            `tfsdk:"catch_up"`
	Jitter     types.String      `tfsdk:"jitter"`
	EndsAt     types.String      `tfsdk:"ends_at"`
	Paused     bool              `tfsdk:"paused"`
}

const catchUpDefault = 1

func (*schedule) schema() schema.Schema {
	cron := formatted(cronFormat, nullableArgument("A cron expression. Set exactly one of `cron`, `every` and `at`."))
	cron.Validators = append(cron.Validators, stringvalidator.ExactlyOneOf(path.MatchRoot("every"), path.MatchRoot("at")))
	overlap := stringArgument("What to do while the previous run is active: `skip`, `queue-one` or `allow`.", "skip")
	overlap.Validators = []validator.String{stringvalidator.OneOf("skip", "queue-one", "allow")}
	return schema.Schema{
		Description: "A schedule that sends a message to a queue. Import ID: `NAMESPACE/NAME`.",
		Attributes: map[string]schema.Attribute{
			"namespace":  namespaceArgument(),
			"name":       nameArgument("The schedule's name."),
			"cron":       cron,
			"every":      formatted(durationFormat, nullableArgument("A fixed interval.")),
			"at":         formatted(timeFormat, nullableArgument("The time of a single run.")),
			"zone":       nullableArgument("The time zone of `cron`, such as `Europe/Berlin`. By default, UTC."),
			"queue":      requiredArgument("The queue to send to."),
			"body":       stringArgument("The message body.", ""),
			"attributes": mapArgument("The message attributes.", types.StringType),
			"group":      nullableArgument("The message group."),
			"priority":   countArgument("The message priority, up to 9.", 0, 0),
			"overlap":    overlap,
			"catch_up":   countArgument("How many missed runs to send after an outage.", catchUpDefault, 0),
			"jitter":     durationArgument("The maximum random delay of a run.", "0s"),
			"ends_at":    formatted(timeFormat, nullableArgument("The time after which there are no more runs.")),
			"paused":     pausedArgument("Pauses or resumes the schedule."),
		},
	}
}

func (s *schedule) identify(id string) (err error) {
	s.Namespace, s.Name, err = splitID(id)
	return err
}

func (s *schedule) check(_ context.Context, _ *api.Client, prior *schedule) error {
	known := *s
	known.Name, known.Queue, known.Overlap = cmp.Or(s.Name, unknownName), cmp.Or(s.Queue, unknownName), cmp.Or(s.Overlap, "allow")
	if s.Cron.ValueString()+s.Every.ValueString()+s.At.ValueString() == "" {
		known.Cron, known.EndsAt = types.StringValue("@yearly"), types.StringNull()
	}
	if s.Zone.IsUnknown() {
		known.EndsAt = types.StringNull()
	}
	err := schedules.CheckNewSchedule(&flotillav1.PutScheduleRequest{Schedule: known.message()}, time.Now())
	// This error means that the schedule is never due, which an existing schedule can be allowed to be.
	if invalid, ok := errors.AsType[*mvcc.InvalidError](err); ok && invalid.Field == "schedule" && prior != nil && s.continues(prior) {
		err = nil
	}
	return cmp.Or(checkName("namespace", s.Namespace), err)
}

// continues reports whether the server may accept an update of prior that would be never due as a new schedule. A finished
// schedule can be updated if its times stay the same, and an interval keeps counting from its original start.
func (s *schedule) continues(prior *schedule) bool {
	same := func(planned, prior types.String) bool { return planned.IsUnknown() || planned.Equal(prior) }
	return same(s.Cron, prior.Cron) && same(s.Every, prior.Every) && same(s.At, prior.At) && same(s.Zone, prior.Zone) &&
		(same(s.EndsAt, prior.EndsAt) || !s.Every.IsNull() && timeOf(s.EndsAt).AsTime().After(time.Now()))
}

func (s *schedule) read(ctx context.Context, c *api.Client) error {
	response, err := c.Schedules.GetSchedule(ctx, &flotillav1.GetScheduleRequest{Namespace: s.Namespace, Name: s.Name})
	got := response.GetSchedule()
	if got == nil {
		return cmp.Or(err, errNotFound)
	}
	s.Cron, s.Zone, s.Group = nullIfEmpty(got.GetCron()), nullIfEmpty(got.GetZone()), nullIfEmpty(got.GetGroup())
	readDuration(&s.Every, got.GetEvery(), "")
	readDuration(&s.Jitter, got.GetJitter(), "0s")
	readTime(&s.At, got.GetAt())
	readTime(&s.EndsAt, got.GetEndsAt())
	s.Queue, s.Body, s.Attributes = got.GetQueue(), text(got.GetBody()), emptyIfNil(got.GetAttributes())
	s.Priority, s.Paused = got.GetPriority(), got.GetPaused()
	s.Overlap = enumName("OVERLAP_", cmp.Or(got.GetOverlap(), flotillav1.Overlap_OVERLAP_SKIP))
	if s.CatchUp = catchUpDefault; got.CatchUp != nil {
		s.CatchUp = got.GetCatchUp()
	}
	return nil
}

func (s *schedule) create(ctx context.Context, c *api.Client) error {
	if err := requireAbsent(ctx, c, *s); err != nil {
		return err
	}
	return s.update(ctx, c, &schedule{})
}

func (s *schedule) update(ctx context.Context, c *api.Client, prior *schedule) error {
	_, err := c.Schedules.PutSchedule(ctx, &flotillav1.PutScheduleRequest{Namespace: s.Namespace, Schedule: s.message()})
	if err == nil && prior.Paused && !s.Paused {
		_, err = c.Schedules.PauseSchedule(ctx, &flotillav1.PauseScheduleRequest{Namespace: s.Namespace, Name: s.Name, Resume: true})
	}
	return err
}

func (s *schedule) delete(ctx context.Context, c *api.Client) error {
	_, err := c.Schedules.DeleteSchedule(ctx, &flotillav1.DeleteScheduleRequest{Namespace: s.Namespace, Name: s.Name})
	return err
}

func (s *schedule) message() *flotillav1.Schedule {
	wanted := &flotillav1.Schedule{
		Name: s.Name, Zone: s.Zone.ValueString(), Queue: s.Queue, Body: []byte(s.Body), Attributes: s.Attributes,
		Group: s.Group.ValueString(), Priority: s.Priority, CatchUp: &s.CatchUp, Jitter: durationOf(s.Jitter), EndsAt: timeOf(s.EndsAt),
		Overlap: flotillav1.Overlap(flotillav1.Overlap_value[enumConstant("OVERLAP_", s.Overlap)]), Paused: s.Paused,
	}
	switch {
	case s.Every.ValueString() != "":
		wanted.When = &flotillav1.Schedule_Every{Every: durationOf(s.Every)}
	case s.At.ValueString() != "":
		wanted.When = &flotillav1.Schedule_At{At: timeOf(s.At)}
	default:
		wanted.When = &flotillav1.Schedule_Cron{Cron: s.Cron.ValueString()}
	}
	return wanted
}

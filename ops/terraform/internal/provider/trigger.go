package provider

import (
	"cmp"
	"context"

	"github.com/hashicorp/terraform-plugin-framework-validators/setvalidator"
	"github.com/hashicorp/terraform-plugin-framework-validators/stringvalidator"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	queues "github.com/flotillakv/flotilla/shards/procedures/queue"
)

type trigger struct {
	Namespace     string   `tfsdk:"namespace"`
	Name          string   `tfsdk:"name"`
	Prefix        string   `tfsdk:"prefix"`
	Queue         string   `tfsdk:"queue"`
	Kinds         []string `tfsdk:"kinds"`
	IncludeValues bool     `tfsdk:"include_values"`
	Paused        bool     `tfsdk:"paused"`
	Version       uint64   `tfsdk:"version"`
}

const (
	triggerNameBytesMax   = 128
	triggerPrefixBytesMax = 512
)

func (*trigger) schema() schema.Schema {
	kinds := setArgument("The kinds of change to send: `put`, `delete` or `expire`. An empty set selects all kinds.")
	kinds.Validators = append(kinds.Validators, setvalidator.ValueStringsAre(stringvalidator.OneOf("put", "delete", "expire")))
	return schema.Schema{
		Description: "A trigger that sends changes of keys to a queue. Import ID: `NAMESPACE/NAME`.",
		Attributes: map[string]schema.Attribute{
			"namespace":      namespaceArgument(),
			"name":           nameArgument("The trigger's name."),
			"prefix":         schema.StringAttribute{Required: true, Description: "The key prefix. An empty prefix selects all keys."},
			"queue":          requiredArgument("The queue to send to."),
			"kinds":          kinds,
			"include_values": boolArgument("Adds values of up to 16 KiB to the messages."),
			"paused":         pausedArgument("Pauses or resumes the trigger."),
			"version":        versionAttribute(),
		},
	}
}

func (t *trigger) identify(id string) (err error) {
	t.Namespace, t.Name, err = splitID(id)
	return err
}

func (t *trigger) check(context.Context, *api.Client, *trigger) error {
	return cmp.Or(
		checkName("namespace", t.Namespace),
		procedure.CheckName("name", cmp.Or(t.Name, unknownName), triggerNameBytesMax),
		procedure.Require(len(t.Prefix) <= triggerPrefixBytesMax, "prefix", "must be at most %d bytes", triggerPrefixBytesMax),
		queues.CheckMessage(cmp.Or(t.Queue, unknownName), &flotillav1.NewMessage{}),
	)
}

func (t *trigger) read(ctx context.Context, c *api.Client) error {
	response, err := c.Triggers.GetTrigger(ctx, &flotillav1.GetTriggerRequest{Namespace: t.Namespace, Name: t.Name})
	if err != nil {
		return err
	}
	got, s := response.GetTrigger(), response.GetTrigger().GetSettings()
	var kinds []string
	for _, kind := range s.GetKinds() {
		kinds = append(kinds, enumName("CHANGE_KIND_", kind))
	}
	t.Prefix, t.Queue, t.Kinds, t.IncludeValues = text(s.GetPrefix()), s.GetQueue(), stringSet(kinds), s.GetIncludeValues()
	t.Paused, t.Version = got.GetPauseReason() != 0, got.GetVersion()
	return nil
}

func (t *trigger) lacksCredential(ctx context.Context, c *api.Client) bool {
	got, _ := c.Triggers.GetTrigger(ctx, &flotillav1.GetTriggerRequest{Namespace: t.Namespace, Name: t.Name}) // read reports errors
	return got.GetTrigger().GetPauseReason() == flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_CREDENTIAL_REVOKED
}

func (t *trigger) create(ctx context.Context, c *api.Client) error {
	return t.update(ctx, c, &trigger{})
}

func (t *trigger) update(ctx context.Context, c *api.Client, prior *trigger) error {
	settings := &flotillav1.TriggerSettings{Prefix: []byte(t.Prefix), Queue: t.Queue, IncludeValues: t.IncludeValues}
	for _, kind := range t.Kinds {
		settings.Kinds = append(settings.Kinds, flotillav1.ChangeKind(flotillav1.ChangeKind_value[enumConstant("CHANGE_KIND_", kind)]))
	}
	set, err := c.Triggers.SetTrigger(ctx, &flotillav1.SetTriggerRequest{
		Namespace: t.Namespace, Name: t.Name, Settings: settings, IfVersion: &prior.Version,
		Paused: t.Paused && (!prior.Paused || t.lacksCredential(ctx, c)), // other pauses keep their reason
	})
	if t.Version = set.GetTrigger().GetVersion(); err != nil || t.Paused || !prior.Paused {
		return err
	}
	resumed, err := c.Triggers.ResumeTrigger(ctx, &flotillav1.ResumeTriggerRequest{Namespace: t.Namespace, Name: t.Name})
	t.Version = resumed.GetTrigger().GetVersion()
	return err
}

func (t *trigger) delete(ctx context.Context, c *api.Client) error {
	_, err := c.Triggers.DeleteTrigger(ctx, &flotillav1.DeleteTriggerRequest{Namespace: t.Namespace, Name: t.Name})
	return err
}

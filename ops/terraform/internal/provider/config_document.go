package provider

import (
	"cmp"
	"context"
	"fmt"

	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/config"
	"github.com/flotillakv/flotilla/shards/procedures/config/document"
)

type configDocument struct {
	Namespace   string       `tfsdk:"namespace"`
	Name        string       `tfsdk:"name"`
	Body        types.String `tfsdk:"body"`
	ContentType types.String `tfsdk:"content_type"`
	Schema      types.String `tfsdk:"schema"`
	Comment     string       `tfsdk:"comment"`
	Version     uint64       `tfsdk:"version"`
}

func (*configDocument) schema() schema.Schema {
	version := versionAttribute()
	version.Description = "The newest version."
	return schema.Schema{
		Description: "A configuration document. Each change publishes a version to all clients, and fails during a rollout. " +
			"Destroying the document deletes its history. Import ID: `NAMESPACE/NAME`.",
		Attributes: map[string]schema.Attribute{
			"namespace":    namespaceArgument(),
			"name":         nameArgument("The document's name."),
			"body":         schema.StringAttribute{Required: true, Description: "The content."},
			"content_type": formatted(document.TypeOf, stringArgument("A media type, or `json`, `yaml`, `toml` or `text`.", document.JSON)),
			"schema":       formatted(jsonFormat, nullableArgument("A JSON Schema that every version must satisfy.")),
			"comment":      stringArgument("The comment in the version history.", ""),
			"version":      version,
		},
	}
}

func (d *configDocument) identify(id string) (err error) {
	d.Namespace, d.Name, err = splitID(id)
	return err
}

func (d *configDocument) check(context.Context, *api.Client, *configDocument) error {
	req := d.request(0)
	req.Name = cmp.Or(d.Name, unknownName)
	if d.Body.IsUnknown() || d.ContentType.IsUnknown() {
		if _, err := document.ParseSchema([]byte(req.GetSchema())); err != nil && req.GetSchema() != "" {
			return inArgument("schema", err)
		}
		req.ContentType, req.Schema = "text", new("") // accepts any body
	}
	return cmp.Or(checkName("namespace", d.Namespace), config.CheckNewDocument(req))
}

// read returns the version that clients outside a rollout receive.
func (d *configDocument) read(ctx context.Context, c *api.Client) error {
	got, err := c.Configs.GetConfig(ctx, &flotillav1.GetConfigRequest{Namespace: d.Namespace, Name: d.Name})
	if got.GetNewestVersion() == 0 {
		return cmp.Or(err, errNotFound)
	}
	current := got.GetDocument()
	d.Body, d.Comment, d.Schema = types.StringValue(text(current.GetBody())), current.GetComment(), nullIfEmpty(got.GetSchema())
	d.Version = got.GetNewestVersion()
	d.ContentType = format(document.TypeOf).keep(d.ContentType, types.StringValue(current.GetContentType()))
	return nil
}

func (d *configDocument) create(ctx context.Context, c *api.Client) error {
	return d.update(ctx, c, &configDocument{})
}

func (d *configDocument) update(ctx context.Context, c *api.Client, prior *configDocument) error {
	published, err := c.Configs.PublishConfig(ctx, d.request(prior.Version))
	if api.HasReason(err, flotillav1.Reason_REASON_ROLLOUT_DIFFERS) {
		return fmt.Errorf("document %q has an active rollout: promote or abort it, and plan again", d.Name)
	}
	d.Version = published.GetVersion()
	return err
}

func (d *configDocument) delete(ctx context.Context, c *api.Client) error {
	_, err := c.Configs.DeleteConfig(ctx, &flotillav1.DeleteConfigRequest{Namespace: d.Namespace, Name: d.Name})
	return err
}

func (d *configDocument) request(expectedVersion uint64) *flotillav1.PublishConfigRequest {
	return &flotillav1.PublishConfigRequest{
		Namespace: d.Namespace, Name: d.Name, Body: []byte(d.Body.ValueString()), ContentType: d.ContentType.ValueString(), Comment: d.Comment,
		Schema: new(d.Schema.ValueString()), ExpectedVersion: &expectedVersion,
	}
}

// Package provider defines the provider and its resources. Each resource is a file with one struct that implements
// object. resource.go adapts those structs to the plugin framework.
package provider

import (
	"context"
	"os"

	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/provider"
	"github.com/hashicorp/terraform-plugin-framework/provider/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
)

type flotillaProvider struct{}

// New returns the provider.
func New() provider.Provider { return flotillaProvider{} }

// Metadata implements provider.Provider.
func (flotillaProvider) Metadata(_ context.Context, _ provider.MetadataRequest, resp *provider.MetadataResponse) {
	resp.TypeName = "flotilla"
}

// Schema implements provider.Provider.
func (flotillaProvider) Schema(_ context.Context, _ provider.SchemaRequest, resp *provider.SchemaResponse) {
	resp.Schema = schema.Schema{
		Description: "Each argument defaults to the environment variable of the same name, such as `FLOTILLA_API_URL`.",
		Attributes: map[string]schema.Attribute{
			"api_url":        schema.StringAttribute{Optional: true, Description: "The URL of the API port. Separate several nodes with commas."},
			"api_key":        schema.StringAttribute{Optional: true, Sensitive: true, Description: "A tenant's API key, or a token from one of its issuers."},
			"ops_url":        schema.StringAttribute{Optional: true, Description: "The URL of the ops port. Separate several nodes with commas."},
			"operator_token": schema.StringAttribute{Optional: true, Sensitive: true, Description: "An operator's credential."},
			"ca_file":        schema.StringAttribute{Optional: true, Description: "A PEM file with the CA that signed the servers' certificates."},
		},
	}
}

// Configure implements provider.Provider.
func (flotillaProvider) Configure(ctx context.Context, req provider.ConfigureRequest, resp *provider.ConfigureResponse) {
	// The API key of a tenant that this run will create is unknown during the plan. The environment must not take its
	// place, because it may belong to another tenant.
	if !req.Config.Raw.IsFullyKnown() {
		return
	}
	argument := func(name string) string {
		var value types.String
		resp.Diagnostics.Append(req.Config.GetAttribute(ctx, path.Root(name), &value)...)
		if value.IsNull() {
			return os.Getenv(api.Variable(name))
		}
		return value.ValueString()
	}
	client, err := api.New(api.Config{
		APIURL: argument("api_url"), APIKey: argument("api_key"), OpsURL: argument("ops_url"), OperatorToken: argument("operator_token"),
		CAFile: argument("ca_file"),
	})
	if err != nil {
		resp.Diagnostics.AddError("Invalid provider configuration", err.Error())
		return
	}
	resp.ResourceData = client
}

// Resources implements provider.Provider.
func (flotillaProvider) Resources(context.Context) []func() resource.Resource {
	return []func() resource.Resource{
		newResource[tenant]("tenant"),
		newResource[namespace]("namespace"),
		newResource[apiKey]("api_key"),
		newResource[issuer]("issuer"),
		newResource[ssoProvider]("sso_provider"),
		newResource[allowList]("allow_list"),
		newResource[queue]("queue"),
		newResource[queueGroupLimits]("queue_group_limits"),
		newResource[pushTarget]("push_target"),
		newResource[schedule]("schedule"),
		newResource[trigger]("trigger"),
		newResource[configDocument]("config_document"),
	}
}

// DataSources implements provider.Provider.
func (flotillaProvider) DataSources(context.Context) []func() datasource.DataSource { return nil }

package provider

import (
	"context"
	"fmt"

	"github.com/hashicorp/terraform-plugin-framework/providerserver"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-go/tfprotov6"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
)

// server corrects how the plugin framework validates an unknown object in a list, such as the result of a conditional expression.
// The framework reads the object's attributes as null, and reports that the required attributes are missing.
type server struct{ tfprotov6.ProviderServer }

// NewServer returns the provider's plugin protocol server.
func NewServer() tfprotov6.ProviderServer { return server{providerserver.NewProtocol6(New())()} }

// ValidateResourceConfig implements tfprotov6.ResourceServer. Terraform calls it again once the values are known.
func (s server) ValidateResourceConfig(ctx context.Context, req *tfprotov6.ValidateResourceConfigRequest) (*tfprotov6.ValidateResourceConfigResponse, error) {
	expanded := *req
	if kind := resourceType(ctx, req.TypeName); kind != nil && req.Config != nil {
		config, err := expandUnknownObjects(req.Config, kind)
		if err != nil {
			return nil, fmt.Errorf("read the configuration of %s: %w", req.TypeName, err)
		}
		expanded.Config = &config
	}
	return s.ProviderServer.ValidateResourceConfig(ctx, &expanded)
}

// resourceType returns nil if there is no such resource.
func resourceType(ctx context.Context, name string) tftypes.Type {
	for _, create := range New().Resources(ctx) {
		r := create()
		var metadata resource.MetadataResponse
		if r.Metadata(ctx, resource.MetadataRequest{}, &metadata); metadata.TypeName == name {
			var described resource.SchemaResponse
			r.Schema(ctx, resource.SchemaRequest{}, &described)
			return described.Schema.Type().TerraformType(ctx)
		}
	}
	return nil
}

// expandUnknownObjects replaces each unknown object with an object whose attributes are unknown.
func expandUnknownObjects(config *tfprotov6.DynamicValue, kind tftypes.Type) (tfprotov6.DynamicValue, error) {
	value, err := config.Unmarshal(kind)
	if err != nil {
		return tfprotov6.DynamicValue{}, err
	}
	value, err = tftypes.Transform(value, func(_ *tftypes.AttributePath, v tftypes.Value) (tftypes.Value, error) {
		objectType, ok := v.Type().(tftypes.Object)
		if !ok || v.IsKnown() {
			return v, nil
		}
		unknown := map[string]tftypes.Value{}
		for name, attributeType := range objectType.AttributeTypes {
			unknown[name] = tftypes.NewValue(attributeType, tftypes.UnknownValue)
		}
		return tftypes.NewValue(objectType, unknown), nil
	})
	if err != nil {
		return tfprotov6.DynamicValue{}, err
	}
	return tfprotov6.NewDynamicValue(kind, value)
}

package provider

import (
	"context"

	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
)

// pausable is an object with a pausedArgument.
type pausable interface {
	// lacksCredential reports whether the object is paused only because its credential was revoked. Setting it ends that pause.
	lacksCredential(ctx context.Context, c *api.Client) bool
}

// pausedArgument has no default, because an apply must not end a pause that the configuration says nothing about.
func pausedArgument(description string) schema.BoolAttribute {
	return schema.BoolAttribute{Description: description + " If omitted, a pause is left as it is.", Optional: true, Computed: true}
}

// planPaused plans a pausedArgument that the configuration omits.
func (r *managed[M, P]) planPaused(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	if configured, ok := attributes(ctx, req.Config, &resp.Diagnostics)["paused"]; !ok || !configured.IsNull() {
		return
	}
	paused := types.BoolValue(true).Equal(attributes(ctx, req.State, &resp.Diagnostics)["paused"])
	if paused && r.client != nil {
		if prior, ok := any(r.decode(ctx, req.State, &resp.Diagnostics)).(pausable); ok {
			paused = !prior.lacksCredential(ctx, r.client)
		}
	}
	resp.Diagnostics.Append(resp.Plan.SetAttribute(ctx, path.Root("paused"), paused)...)
}

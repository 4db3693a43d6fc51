package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/hashicorp/terraform-plugin-framework/attr"
	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"github.com/hashicorp/terraform-plugin-framework/types/basetypes"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// object is a pointer to the struct M, which holds the attributes of a resource. Null and unknown attributes are
// zero in the struct.
type object[M any] interface {
	*M
	schema() schema.Schema
	// identify prepares an import: it sets the attributes that read requires, and those that the server does not store.
	identify(id string) error
	// read replaces the attributes with the server's.
	read(ctx context.Context, c *api.Client) error
	// check rejects a planned change that is certain to fail. prior is nil for a new object, and the client can be nil.
	check(ctx context.Context, c *api.Client, prior *M) error
	// create and update apply the planned attributes, and set the computed attributes.
	create(ctx context.Context, c *api.Client) error
	update(ctx context.Context, c *api.Client, prior *M) error
	delete(ctx context.Context, c *api.Client) error
}

// planner is an object that can predict some of its computed attributes. The client can be nil.
type planner interface {
	plan(ctx context.Context, c *api.Client, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse)
}

// respellable is an object with a list, set or map that can be written in several ways, and that is updated in place.
type respellable interface {
	collection() (attribute string, same comparison)
}

// protectable is an object with deletion protection. The client can be nil.
type protectable interface {
	checkDelete(ctx context.Context, c *api.Client) error
}

// managed implements the plugin framework's resource lifecycle for an object.
type managed[M any, P object[M]] struct {
	name string
	// client is nil while the provider's configuration is unknown, which happens only during a plan.
	client *api.Client
}

func newResource[M any, P object[M]](name string) func() resource.Resource {
	return func() resource.Resource { return &managed[M, P]{name: "flotilla_" + name} }
}

// Metadata implements resource.Resource.
func (r *managed[M, P]) Metadata(_ context.Context, _ resource.MetadataRequest, resp *resource.MetadataResponse) {
	resp.TypeName = r.name
}

// Schema implements resource.Resource.
func (r *managed[M, P]) Schema(_ context.Context, _ resource.SchemaRequest, resp *resource.SchemaResponse) {
	resp.Schema = P(new(M)).schema()
}

// Configure implements resource.ResourceWithConfigure.
func (r *managed[M, P]) Configure(_ context.Context, req resource.ConfigureRequest, _ *resource.ConfigureResponse) {
	r.client, _ = req.ProviderData.(*api.Client)
}

// ImportState implements resource.ResourceWithImportState. Terraform calls Read next.
func (r *managed[M, P]) ImportState(ctx context.Context, req resource.ImportStateRequest, resp *resource.ImportStateResponse) {
	m := P(new(M))
	err := m.identify(req.ID)
	if r.client == nil {
		err = errors.New("the provider's configuration depends on a resource that has not been applied yet")
	}
	if err != nil {
		resp.Diagnostics.AddError("Cannot import "+r.name, err.Error())
		return
	}
	resp.Diagnostics.Append(resp.State.Set(ctx, m)...)
}

// Read implements resource.Resource.
func (r *managed[M, P]) Read(ctx context.Context, req resource.ReadRequest, resp *resource.ReadResponse) {
	m := r.decode(ctx, req.State, &resp.Diagnostics)
	if resp.Diagnostics.HasError() {
		return
	}
	if r.client == nil {
		resp.Diagnostics.AddWarning("Skipped drift detection for "+r.name, "The provider's configuration is not known yet. Plan again after this apply.")
		return
	}
	r.client.Refreshed.Store(true)
	switch err := m.read(ctx, r.client); {
	case isGone(err):
		resp.State.RemoveResource(ctx)
	case err != nil:
		resp.Diagnostics.AddError("Cannot read "+r.name, err.Error())
	default:
		resp.Diagnostics.Append(resp.State.Set(ctx, m)...)
	}
}

// ModifyPlan implements resource.ResourceWithModifyPlan. It rejects changes that would fail, because Terraform destroys
// an object's dependents before the object, and the object before its replacement.
//
// Terraform plans a replacement twice: as an update, and then as a new object. It plans a tainted object only as a new object.
func (r *managed[M, P]) ModifyPlan(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	var prior P
	if !req.State.Raw.IsNull() {
		prior = r.decode(ctx, req.State, &resp.Diagnostics)
	}
	if req.Plan.Raw.IsNull() {
		if p, ok := any(prior).(protectable); ok && prior != nil && !resp.Diagnostics.HasError() {
			if err := p.checkDelete(ctx, r.client); err != nil {
				resp.Diagnostics.AddError("Cannot destroy "+r.name, err.Error())
			}
		}
		return
	}
	if r.isOnlyRespelled(ctx, req) {
		resp.Plan.Raw = req.State.Raw
		return
	}
	r.planComputed(ctx, req, resp)
	m := r.decodePlan(ctx, resp.Plan, req.Config, &resp.Diagnostics)
	// An unchanged object is not checked. It may predate a rule, or have a time that has since passed.
	if resp.Diagnostics.HasError() || resp.Plan.Raw.Equal(req.State.Raw) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkRetryPeriod)
	defer cancel()
	if err := m.check(ctx, r.client, prior); err != nil {
		resp.Diagnostics.AddError("Cannot plan "+r.name, explain(err))
	}
}

func (r *managed[M, P]) planComputed(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	r.planPaused(ctx, req, resp)
	if p, ok := any(new(M)).(planner); ok {
		p.plan(ctx, r.client, req, resp)
	}
	planVersion(ctx, req, resp)
}

// isOnlyRespelled reports whether the only change is another spelling of the object's collection, so that the plan can be empty.
//
// An update always has the collection as it is written, because a partly unknown collection must be planned that way. Terraform plans
// each update again during the apply, when all values are known, and fails unless the plans agree. So this reports false then.
func (r *managed[M, P]) isOnlyRespelled(ctx context.Context, req resource.ModifyPlanRequest) bool {
	o, ok := any(new(M)).(respellable)
	if !ok || req.State.Raw.IsNull() || r.client == nil || !r.client.Refreshed.Load() {
		return false
	}
	var trial resource.ModifyPlanResponse
	name, same := o.collection()
	prior, planned := attributes(ctx, req.State, &trial.Diagnostics)[name], attributes(ctx, req.Plan, &trial.Diagnostics)[name]
	if trial.Diagnostics.HasError() || prior.Equal(planned) || !same(ctx, prior, planned) {
		return false
	}
	trial.Diagnostics.Append(req.Plan.SetAttribute(ctx, path.Root(name), prior)...)
	trial.Plan = req.Plan
	r.planComputed(ctx, req, &trial)
	return !trial.Diagnostics.HasError() && trial.Plan.Raw.Equal(req.State.Raw)
}

// planVersion marks the version as unknown if anything else changes. The framework's own decision is too early,
// because equivalent values have not been replaced by their prior spellings yet.
func planVersion(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	prior, planned := attributes(ctx, req.State, &resp.Diagnostics), attributes(ctx, resp.Plan, &resp.Diagnostics)
	version, versioned := prior["version"]
	if !versioned {
		return
	}
	if planned["version"] = version; !maps.EqualFunc(prior, planned, attr.Value.Equal) {
		version = types.Int64Unknown()
	}
	resp.Diagnostics.Append(resp.Plan.SetAttribute(ctx, path.Root("version"), version)...)
}

// Create implements resource.Resource.
func (r *managed[M, P]) Create(ctx context.Context, req resource.CreateRequest, resp *resource.CreateResponse) {
	m := r.decodePlan(ctx, req.Plan, req.Config, &resp.Diagnostics)
	if resp.Diagnostics.HasError() {
		return
	}
	switch err := m.create(ctx, r.client); {
	case errors.Is(err, errExists), api.HasReason(err, flotillav1.Reason_REASON_ALREADY_EXISTS, flotillav1.Reason_REASON_VERSION_MISMATCH):
		resp.Diagnostics.AddError("Cannot create "+r.name, "It already exists, and was not changed. Import it, or choose another name.")
	case err != nil:
		resp.Diagnostics.AddError("Cannot create "+r.name, explain(err))
	default:
		resp.Diagnostics.Append(resp.State.Set(ctx, m)...)
	}
}

// Update implements resource.Resource.
func (r *managed[M, P]) Update(ctx context.Context, req resource.UpdateRequest, resp *resource.UpdateResponse) {
	m, prior := r.decodePlan(ctx, req.Plan, req.Config, &resp.Diagnostics), r.decode(ctx, req.State, &resp.Diagnostics)
	if resp.Diagnostics.HasError() {
		return
	}
	switch err := r.update(ctx, m, prior); {
	case errors.Is(err, errChanged), api.HasReason(err, flotillav1.Reason_REASON_VERSION_MISMATCH):
		resp.Diagnostics.AddError("Cannot update "+r.name, "It was changed after this plan was made. Plan again to see the difference.")
	case err != nil:
		resp.Diagnostics.AddError("Cannot update "+r.name, explain(err))
	default:
		resp.Diagnostics.Append(resp.State.Set(ctx, m)...)
	}
}

// Delete implements resource.Resource.
func (r *managed[M, P]) Delete(ctx context.Context, req resource.DeleteRequest, resp *resource.DeleteResponse) {
	m := r.decode(ctx, req.State, &resp.Diagnostics)
	if resp.Diagnostics.HasError() {
		return
	}
	switch err := m.delete(ctx, r.client); {
	case errors.Is(err, errRotated):
		resp.Diagnostics.AddWarning("Left "+r.name+" to expire", err.Error())
	case err != nil && !isGone(err):
		resp.Diagnostics.AddError("Cannot destroy "+r.name, explain(err))
	}
}

// update does not overwrite a change that the plan's reviewer has not seen. A saved plan can be days old. Where the
// API has a version precondition, the object also uses that, which closes the gap between this read and the write.
func (r *managed[M, P]) update(ctx context.Context, m, prior P) error {
	current := *prior
	if err := P(&current).read(ctx, r.client); err != nil {
		return err
	}
	// Compare Terraform values, in which the order of a set does not matter.
	before, now := tfsdk.State{Schema: m.schema()}, tfsdk.State{Schema: m.schema()}
	if problems := append(before.Set(ctx, prior), now.Set(ctx, current)...); problems.HasError() {
		return fmt.Errorf("encode the state: %v", problems)
	}
	// The prior state has passed through Terraform, so it is normalized already.
	if stored, err := normalized(now.Raw); err != nil || !before.Raw.Equal(stored) {
		return cmp.Or(err, errChanged)
	}
	return m.update(ctx, r.client, prior)
}

// source is a configuration, a plan or a state.
type source interface {
	Get(ctx context.Context, target any) diag.Diagnostics
}

func (r *managed[M, P]) decode(ctx context.Context, from source, problems *diag.Diagnostics) P {
	var value types.Object
	m := new(M)
	problems.Append(from.Get(ctx, &value)...)
	problems.Append(value.As(ctx, m, basetypes.ObjectAsOptions{UnhandledNullAsEmpty: true, UnhandledUnknownAsEmpty: true})...)
	return m
}

// decodePlan adds the write-only arguments, which only the configuration has. The framework removes them from the state.
func (r *managed[M, P]) decodePlan(ctx context.Context, plan tfsdk.Plan, config tfsdk.Config, problems *diag.Diagnostics) P {
	for name, value := range attributes(ctx, config, problems) {
		if plan.Schema.GetAttributes()[name].IsWriteOnly() {
			problems.Append(plan.SetAttribute(ctx, path.Root(name), value)...)
		}
	}
	return r.decode(ctx, plan, problems)
}

func attributes(ctx context.Context, from source, problems *diag.Diagnostics) map[string]attr.Value {
	var value types.Object
	problems.Append(from.Get(ctx, &value)...)
	return value.Attributes()
}

// requireAbsent returns errExists if the object can be read. It is for calls that overwrite an existing object.
func requireAbsent[M any, P object[M]](ctx context.Context, c *api.Client, m M) error {
	err := P(&m).read(ctx, c)
	if errors.Is(err, errNotFound) {
		return nil
	}
	return cmp.Or(err, errExists)
}

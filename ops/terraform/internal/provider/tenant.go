package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/hashicorp/terraform-plugin-framework-validators/int64validator"
	"github.com/hashicorp/terraform-plugin-framework-validators/mapvalidator"
	"github.com/hashicorp/terraform-plugin-framework-validators/stringvalidator"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/int64planmodifier"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/planmodifier"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

type tenant struct {
	Name               string            `tfsdk:"name"`
	Description        string            `tfsdk:"description"`
	Plan               string            `tfsdk:"plan"`
	Limits             map[string]uint64 `tfsdk:"limits"`
	Weight             uint32            `tfsdk:"weight"`
	DeletionProtection bool              `tfsdk:"deletion_protection"`
	GracePeriod        types.String      `tfsdk:"deletion_grace_period"`
	AllowReplacement   types.Bool        `tfsdk:"allow_replacement"`
	APIKey             string            `tfsdk:"api_key"`
	Number             uint64            `tfsdk:"number"`
	Version            uint64            `tfsdk:"version"`
}

const (
	gracePeriodDefault = "7d"
	gracePeriodMax     = 90 * day
	weightMax          = 100
)

func (*tenant) schema() schema.Schema {
	var names []string
	for i := range limitFields().Len() {
		names = append(names, string(limitFields().Get(i).Name()))
	}
	limits := mapArgument("Overrides of the plan's limits, such as `requests_per_second`.", types.Int64Type)
	limits.Validators = append(limits.Validators,
		mapvalidator.KeysAre(stringvalidator.OneOf(names...)), mapvalidator.ValueInt64sAre(int64validator.AtLeast(1)))
	plan := stringArgument("The plan: `free`, `standard` or `unlimited`.", "standard")
	plan.Validators = notEmpty()
	return schema.Schema{
		Description: "A tenant and its limits. It starts with the `default` namespace and one API key. Requires `operator_token`. Import ID: `NAME`.",
		Attributes: map[string]schema.Attribute{
			"name":                  nameArgument("The tenant's name."),
			"description":           stringArgument("A description.", ""),
			"plan":                  plan,
			"limits":                limits,
			"weight":                countArgument("The tenant's share of a busy shard, up to 100.", 1, 1),
			"deletion_protection":   boolArgument("Makes plans and the cluster reject the tenant's deletion."),
			"deletion_grace_period": durationArgument("How long `flotilla tenant resume` can undo a destroy. The name stays in use until then.", gracePeriodDefault),
			"api_key":               secretAttribute("The first API key, with full access."),
			"allow_replacement": schema.BoolAttribute{
				Description: "Allows changing `name`, which deletes the tenant with all its data and creates an empty tenant.", Optional: true,
			},
			"number": schema.Int64Attribute{
				Description: "The tenant's number, which is never reused.", Computed: true,
				PlanModifiers: []planmodifier.Int64{int64planmodifier.UseStateForUnknown()},
			},
			"version": versionAttribute(),
		},
	}
}

func (t *tenant) identify(id string) error {
	t.Name, t.GracePeriod = id, types.StringValue(gracePeriodDefault)
	return tenancy.ValidateName("tenant", id)
}

func (t *tenant) check(ctx context.Context, c *api.Client, prior *tenant) error {
	_, unknownPlan := tenancy.PlanLimits(t.Plan)
	err := cmp.Or(
		tenancy.ValidateTenant(tenancy.TenantID(cmp.Or(t.Name, unknownName))), checkDescription(t.Description), unknownPlan,
		procedure.Require(t.Weight <= weightMax, "weight", "must be 1 to %d", weightMax), t.checkLimits(), t.checkGracePeriod(),
	)
	switch {
	case err != nil:
		return err
	case prior == nil:
		return t.checkUnused(ctx, c)
	case prior.Name != t.Name:
		return t.checkRename(ctx, c, prior)
	}
	return nil
}

func (t *tenant) checkLimits() error {
	within := func(name string, least, most int) error {
		value := t.Limits[name]
		return procedure.Require(value == 0 || value >= uint64(least) && value <= uint64(most), "limits."+name, "must be %d to %d", least, most)
	}
	return cmp.Or(
		within("key_bytes_max", 1, mvcc.HardLimits.KeyBytesMax),
		within("value_bytes_max", 1, mvcc.HardLimits.ValueBytesMax),
		within("txn_operations_max", 1, mvcc.HardLimits.TxnOperationsMax),
		within("request_bytes_max", tenancy.RequestBytesMin, tenancy.RequestBytesRead),
		within("history_seconds", tenancy.HistorySecondsMin, tenancy.HistorySecondsMax),
		within("triggers_max", 1, tenancy.TriggersMax),
	)
}

func (t *tenant) checkGracePeriod() error {
	return procedure.CheckDuration("deletion_grace_period", durationOf(t.GracePeriod), 0, gracePeriodMax)
}

// checkUnused also rejects a replacement under the same name, which would delete the tenant and then fail to create it.
func (t *tenant) checkUnused(ctx context.Context, c *api.Client) error {
	if c != nil && errors.Is(requireAbsent(ctx, c, tenant{Name: t.Name}), errExists) {
		return fmt.Errorf("tenant %q already exists: import it, or choose another name\n\n"+
			"A tenant cannot be replaced under the same name, because the name stays in use during the grace period", t.Name)
	}
	return nil
}

// checkRename requires an opt-in, because Terraform does not destroy the namespaces first. Their force_destroy is never consulted.
func (t *tenant) checkRename(ctx context.Context, c *api.Client, prior *tenant) error {
	if err := prior.checkDelete(ctx, c); err != nil {
		return err
	}
	if !t.AllowReplacement.ValueBool() {
		return fmt.Errorf("changing the name deletes tenant %q with all its data, and creates an empty tenant: "+
			"restore the name, or set allow_replacement = true", prior.Name)
	}
	if c == nil {
		return nil
	}
	// Only a rename checks this. A destroy plans new objects too, and must work after it has already deleted the tenant.
	got, err := c.Admin.GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: t.Name})
	if err == nil && got.GetTenant().GetState() == adminv1.TenantState_TENANT_STATE_DELETING {
		return t.beingDeleted()
	}
	return nil
}

// checkDelete asks the cluster about namespaces, because Terraform may not manage them.
func (t *tenant) checkDelete(ctx context.Context, c *api.Client) error {
	if t.DeletionProtection {
		return protectedError("tenant", t.Name)
	}
	if err := t.checkGracePeriod(); err != nil || c == nil {
		return err
	}
	got, err := t.get(ctx, c)
	if n := got.GetProtectedNamespaces(); n > 0 {
		return fmt.Errorf("tenant %q has deletion protection on %d of its namespaces: find them with `flotilla namespace list --tenant %[1]s`, "+
			"and turn it off first", t.Name, n)
	}
	if isGone(err) {
		return nil
	}
	return err
}

func (t *tenant) read(ctx context.Context, c *api.Client) error {
	got, err := t.get(ctx, c)
	if err != nil {
		return err
	}
	t.Description, t.Plan, t.Weight, t.DeletionProtection = got.GetDescription(), got.GetPlan(), got.GetWeight(), got.GetDeletionProtection()
	t.Number, t.Version, t.Limits = got.GetNumber(), got.GetLimitsVersion(), map[string]uint64{}
	for field, value := range got.GetOwnLimits().ProtoReflect().Range {
		t.Limits[string(field.Name())] = value.Uint()
	}
	return nil
}

func (t *tenant) create(ctx context.Context, c *api.Client) error {
	response, err := c.Admin.CreateTenants(ctx, &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{{
		Name: t.Name, Description: t.Description, Plan: t.Plan, Limits: t.limits(), Weight: t.Weight, DeletionProtection: t.DeletionProtection,
	}}})
	if len(response.GetResults()) == 0 {
		return cmp.Or(err, errors.New("the response has no result"))
	}
	result := response.GetResults()[0]
	switch failure := result.GetError(); {
	case failure.GetInfo().GetReason() == flotillav1.Reason_REASON_ALREADY_EXISTS:
		return cmp.Or(requireAbsent(ctx, c, *t), t.beingDeleted())
	case failure != nil:
		return errors.New(failure.GetMessage())
	}
	t.APIKey, t.Number, t.Version = result.GetSecret(), result.GetTenant().GetNumber(), result.GetTenant().GetLimitsVersion()
	return nil
}

func (t *tenant) update(ctx context.Context, c *api.Client, prior *tenant) error {
	t.Version = prior.Version
	if t.Plan != prior.Plan || t.Weight != prior.Weight || !maps.Equal(t.Limits, prior.Limits) {
		set, err := c.Admin.SetTenantLimits(ctx, &adminv1.SetTenantLimitsRequest{
			Tenant: t.Name, Plan: &t.Plan, Limits: t.limits(), Weight: &t.Weight, IfVersion: &prior.Version,
		})
		if err != nil {
			return err
		}
		t.Version = set.GetTenant().GetLimitsVersion()
	}
	req := &adminv1.UpdateTenantRequest{
		Tenant: t.Name, Description: ifChanged(prior.Description, t.Description), DeletionProtection: ifChanged(prior.DeletionProtection, t.DeletionProtection),
	}
	if req.Description == nil && req.DeletionProtection == nil {
		return nil
	}
	_, err := c.SettingsAdmin.UpdateTenant(ctx, req)
	return err
}

func (t *tenant) delete(ctx context.Context, c *api.Client) error {
	if _, err := t.get(ctx, c); err != nil { // checks the number
		return err
	}
	_, err := c.Admin.DeleteTenant(ctx, &adminv1.DeleteTenantRequest{Tenant: t.Name, Grace: durationOf(t.GracePeriod)})
	return err
}

func (t *tenant) get(ctx context.Context, c *api.Client) (*adminv1.Tenant, error) {
	response, err := c.Admin.GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: t.Name})
	if err != nil {
		return nil, err
	}
	got := response.GetTenant()
	// Another number means that the name now belongs to someone else.
	if got.GetState() == adminv1.TenantState_TENANT_STATE_DELETING || t.Number != 0 && t.Number != got.GetNumber() {
		return nil, errNotFound
	}
	return got, nil
}

func (t *tenant) beingDeleted() error {
	return fmt.Errorf("tenant %q is being deleted: wait until its grace period ends, or run `flotilla tenant resume %[1]s` and import it", t.Name)
}

func (t *tenant) limits() *flotillav1.Limits {
	limits := &flotillav1.Limits{}
	for name, value := range t.Limits {
		limits.ProtoReflect().Set(limitFields().ByName(protoreflect.Name(name)), protoreflect.ValueOfUint64(value))
	}
	return limits
}

func limitFields() protoreflect.FieldDescriptors {
	return new(flotillav1.Limits).ProtoReflect().Descriptor().Fields()
}

// ifChanged omits an unchanged field from an update, because setting it may require a higher role.
func ifChanged[T comparable](prior, planned T) *T {
	if prior == planned {
		return nil
	}
	return &planned
}

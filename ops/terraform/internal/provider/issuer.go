package provider

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework-validators/listvalidator"
	"github.com/hashicorp/terraform-plugin-framework-validators/mapvalidator"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

type issuer struct {
	Name     string       `tfsdk:"name"`
	Issuer   string       `tfsdk:"issuer"`
	Audience types.String `tfsdk:"audience"`
	JWKS     types.String `tfsdk:"jwks"`
	Rules    []issuerRule `tfsdk:"rules"`
	Version  uint64       `tfsdk:"version"`
}

type issuerRule struct {
	Claims      map[string]string `tfsdk:"claims"`
	Permissions []permission      `tfsdk:"permissions"`
}

func (*issuer) collection() (string, comparison) {
	return "rules", equivalence[[]issuerRule](sameRules).keeps
}

func (*issuer) schema() schema.Schema {
	audience := nullableArgument("The required audience, `flotilla:TENANT:SUFFIX`. By default, `flotilla:TENANT`.")
	audience.Computed = true
	return schema.Schema{
		Description: "An OpenID Connect issuer whose tokens workloads can use instead of API keys. Import ID: `NAME`.",
		Attributes: map[string]schema.Attribute{
			"name":     nameArgument("The issuer's name."),
			"issuer":   requiredArgument("The HTTPS URL in the `iss` claim."),
			"audience": audience,
			"jwks":     formatted(jsonFormat, nullableArgument("The public keys as a JSON Web Key Set. By default, they are fetched from the issuer.")),
			"rules": schema.ListNestedAttribute{
				Description: "A token gets the permissions of every rule that it matches.", Required: true,
				Validators:   []validator.List{listvalidator.NoNullValues()},
				NestedObject: schema.NestedAttributeObject{Attributes: ruleAttributes()},
			},
			"version": versionAttribute(),
		},
	}
}

func ruleAttributes() map[string]schema.Attribute {
	return map[string]schema.Attribute{
		"claims": schema.MapAttribute{
			Description: "The required claims. A value that ends in `*` matches by prefix.", ElementType: types.StringType, Required: true,
			Validators: []validator.Map{mapvalidator.NoNullValues(), mapvalidator.ValueStringsAre(notEmpty()...)},
		},
		"permissions": permissionsArgument("The permissions, as in `flotilla_api_key`."),
	}
}

func (i *issuer) identify(id string) error {
	i.Name = id
	return tenancy.ValidateName("issuer", id)
}

// plan supplies the default audience, which is the current audience without its suffix.
func (*issuer) plan(ctx context.Context, _ *api.Client, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	current, _ := attributes(ctx, req.State, &resp.Diagnostics)["audience"].(types.String)
	parts := strings.Split(current.ValueString(), ":")
	if len(parts) >= 2 && attributes(ctx, req.Config, &resp.Diagnostics)["audience"].IsNull() {
		resp.Diagnostics.Append(resp.Plan.SetAttribute(ctx, path.Root("audience"), parts[0]+":"+parts[1])...)
	}
}

func (i *issuer) check(ctx context.Context, c *api.Client, _ *issuer) error {
	known, rules := *i, i.Rules
	known.Name, known.Issuer, known.Rules = cmp.Or(i.Name, unknownName), cmp.Or(i.Issuer, unknownURL), nil
	if rules == nil {
		rules = []issuerRule{{}}
	}
	for _, rule := range rules {
		known.Rules = append(known.Rules, rule.known())
	}
	return auth.CheckIssuer(i.tenant(ctx, c), known.message())
}

// tenant returns the name that the audience must contain. Without the cluster, it accepts the audience's own.
func (i *issuer) tenant(ctx context.Context, c *api.Client) tenancy.TenantID {
	if c != nil && i.Audience.ValueString() != "" {
		if me, err := c.Auth.WhoAmI(ctx, &flotillav1.WhoAmIRequest{}); err == nil {
			return tenancy.TenantID(me.GetTenant())
		}
	}
	rest, prefixed := strings.CutPrefix(i.Audience.ValueString(), auth.AudiencePrefix)
	if name, _, _ := strings.Cut(rest, ":"); prefixed && name != "" {
		return tenancy.TenantID(name)
	}
	return "TENANT"
}

func (i *issuer) read(ctx context.Context, c *api.Client) error {
	list, err := c.Tenant.ListIssuers(ctx, &flotillav1.ListIssuersRequest{})
	at := slices.IndexFunc(list.GetIssuers(), func(found *flotillav1.Issuer) bool { return found.GetName() == i.Name })
	if at < 0 {
		return cmp.Or(err, errNotFound)
	}
	got := list.GetIssuers()[at]
	i.Issuer, i.JWKS, i.Version = got.GetIssuer(), nullIfEmpty(got.GetJwks()), list.GetVersions()[i.Name]
	i.Audience = types.StringValue(got.GetAudience())
	var rules []issuerRule
	for _, rule := range got.GetRules() {
		rules = append(rules, issuerRule{Claims: rule.GetClaims(), Permissions: readPermissions(rule.GetPermissions())})
	}
	i.Rules = keepSpelling(i.Rules, rules, sameRules)
	return nil
}

func (i *issuer) create(ctx context.Context, c *api.Client) error {
	return i.update(ctx, c, &issuer{})
}

func (i *issuer) update(ctx context.Context, c *api.Client, prior *issuer) error {
	set, err := c.Tenant.SetIssuer(ctx, &flotillav1.SetIssuerRequest{Issuer: i.message(), IfVersion: &prior.Version})
	i.Version, i.Audience = set.GetVersion(), types.StringValue(set.GetIssuer().GetAudience())
	return err
}

func (i *issuer) delete(ctx context.Context, c *api.Client) error {
	_, err := c.Tenant.DeleteIssuer(ctx, &flotillav1.DeleteIssuerRequest{Name: i.Name})
	return err
}

func (i *issuer) message() *flotillav1.Issuer {
	wanted := &flotillav1.Issuer{Name: i.Name, Issuer: i.Issuer, Audience: i.Audience.ValueString(), Jwks: i.JWKS.ValueString()}
	for _, rule := range i.Rules {
		wanted.Rules = append(wanted.Rules, &flotillav1.IssuerRule{Claims: rule.Claims, Permissions: permissionsOf(rule.Permissions)})
	}
	return wanted
}

// known substitutes valid values for the unknown parts of a rule.
func (r issuerRule) known() issuerRule {
	claims := map[string]string{}
	for name, pattern := range r.Claims {
		claims[name] = cmp.Or(pattern, "*")
	}
	if r.Claims == nil {
		claims[unknownName] = "*"
	}
	return issuerRule{Claims: claims, Permissions: knownPermissions(r.Permissions)}
}

package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/boolplanmodifier"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/listplanmodifier"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/planmodifier"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// apiKey uses the operator API if it names a tenant, and the tenant's own API otherwise.
type apiKey struct {
	Tenant             types.String `tfsdk:"tenant"`
	Description        string       `tfsdk:"description"`
	Permissions        []permission `tfsdk:"permissions"`
	ExpiresAt          types.String `tfsdk:"expires_at"`
	AllowList          []string     `tfsdk:"allow_list"`
	RequestsPerSecond  types.Int64  `tfsdk:"requests_per_second"`
	BytesPerSecond     types.Int64  `tfsdk:"bytes_per_second"`
	ConnectionsMax     types.Int64  `tfsdk:"connections_max"`
	AWS                bool         `tfsdk:"aws"`
	ID                 string       `tfsdk:"id"`
	Secret             string       `tfsdk:"secret"`
	AWSAccessKeyID     string       `tfsdk:"aws_access_key_id"`
	AWSSecretAccessKey string       `tfsdk:"aws_secret_access_key"`
}

func (*apiKey) collection() (string, comparison) {
	return "allow_list", equivalence[[]string](sameRanges).keeps
}

func (*apiKey) schema() schema.Schema {
	permissions := permissionsArgument("What the key allows. By default, everything.")
	permissions.Required, permissions.Optional = false, true
	permissions.PlanModifiers = []planmodifier.List{equivalence[[]permission](samePermissions), listplanmodifier.RequiresReplaceIf(changesAccess, "", "")}
	addresses := setArgument("The addresses and CIDR ranges that may use the key. If the provider's `api_key` has an allow-list, that list is the default.")
	aws := boolArgument("Also generates an AWS access key for SQS clients. Turning it on replaces the key, unless that was imported.")
	aws.PlanModifiers = []planmodifier.Bool{boolplanmodifier.RequiresReplaceIf(lacksAWSKey, "", "")}
	return schema.Schema{
		Description: "An API key. Import ID: `KEY_ID`, or `TENANT/KEY_ID` if `tenant` is set.",
		Attributes: map[string]schema.Attribute{
			"tenant":                replacing(nullableArgument("Creates the key in this tenant, with `operator_token`. By default, in the tenant of `api_key`.")),
			"description":           stringArgument("A description.", ""),
			"permissions":           permissions,
			"expires_at":            replacing(formatted(timeFormat, nullableArgument("When the key expires. By default, never."))),
			"allow_list":            addresses,
			"requests_per_second":   keyLimitArgument("The key's request rate limit across all nodes."),
			"bytes_per_second":      keyLimitArgument("The key's bandwidth limit across all nodes."),
			"connections_max":       keyLimitArgument("The key's connection limit per node."),
			"aws":                   aws,
			"id":                    generatedAttribute("The key's ID."),
			"secret":                secretAttribute("The API key."),
			"aws_access_key_id":     generatedAttribute("The value for `AWS_ACCESS_KEY_ID`."),
			"aws_secret_access_key": secretAttribute("The value for `AWS_SECRET_ACCESS_KEY`."),
		},
	}
}

// changesAccess does not replace a key whose full access is spelled out in the configuration, or no longer is.
func changesAccess(ctx context.Context, req planmodifier.ListRequest, resp *listplanmodifier.RequiresReplaceIfFuncResponse) {
	resp.RequiresReplace = !equivalence[[]permission](samePermissions).holds(ctx, req.StateValue, req.PlanValue)
}

// lacksAWSKey does not replace an imported key, because the server does not know whether that has an AWS access key.
func lacksAWSKey(ctx context.Context, req planmodifier.BoolRequest, resp *boolplanmodifier.RequiresReplaceIfFuncResponse) {
	prior, empty := attributes(ctx, req.State, &resp.Diagnostics), types.StringValue("")
	resp.RequiresReplace = !prior["secret"].Equal(empty) && prior["aws_access_key_id"].Equal(empty)
}

func (k *apiKey) identify(id string) error {
	k.ID = id
	if tenant, key, ok := strings.Cut(id, "/"); ok {
		k.Tenant, k.ID = types.StringValue(tenant), key
	}
	if strings.HasPrefix(k.ID, "flk_") {
		return errors.New("the ID is a whole API key: use the key ID that `flotilla key list` shows")
	}
	return nil
}

// plan applies the server's rule that a key inherits the allow-list of the key that creates it.
func (*apiKey) plan(ctx context.Context, c *api.Client, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	config := attributes(ctx, req.Config, &resp.Diagnostics)
	if !config["allow_list"].IsNull() || !config["tenant"].IsNull() {
		return
	}
	var inherited any = types.SetUnknown(types.StringType)
	if c != nil {
		if own, err := c.OwnKey(ctx); err == nil { // the same run may have yet to start the cluster
			inherited = stringSet(own.GetAllowList())
			var prior []string
			if resp.Diagnostics.Append(req.State.GetAttribute(ctx, path.Root("allow_list"), &prior)...); prior != nil && sameRanges(prior, own.GetAllowList()) {
				inherited = prior
			}
		}
	}
	resp.Diagnostics.Append(resp.Plan.SetAttribute(ctx, path.Root("allow_list"), inherited)...)
}

func (k *apiKey) check(ctx context.Context, c *api.Client, prior *apiKey) error {
	if err := cmp.Or(checkDescription(k.Description), k.checkAllowList(ctx, c, prior)); err != nil {
		return err
	}
	if prior != nil {
		// Only a changed expiry is checked. A destroy first plans to create each key that has expired and is gone.
		expiry := timeOf(k.ExpiresAt)
		return procedure.Require(expiry == nil || k.ExpiresAt.Equal(prior.ExpiresAt) || expiry.AsTime().After(time.Now()), "expires_at", "must be in the future")
	}
	_, err := tenancy.ParseNewPermissions(permissionsOf(knownPermissions(k.Permissions)))
	return cmp.Or(err, checkName("tenant", k.Tenant.ValueString()))
}

// checkAllowList applies the server's rule that a key cannot grant access from outside its own allow-list.
func (k *apiKey) checkAllowList(ctx context.Context, c *api.Client, prior *apiKey) error {
	list, err := parseKnownRanges("allow_list", k.AllowList)
	unknown := k.AllowList == nil || list == nil && len(k.AllowList) > 0
	if err != nil || c == nil || !k.Tenant.IsNull() || unknown || prior != nil && slices.Equal(stringSet(k.AllowList), stringSet(prior.AllowList)) {
		return err
	}
	own, _ := c.OwnKey(ctx)                         // see checkRetryPeriod
	bound, _ := allowlist.Parse(own.GetAllowList()) // the server has validated it
	return procedure.Require(list.Within(bound), "allow_list",
		"must be within the allow-list of the provider's API key, %s: omit it to inherit that list", strings.Join(bound.Ranges(), ", "))
}

func (k *apiKey) read(ctx context.Context, c *api.Client) error {
	got, err := k.get(ctx, c)
	if err != nil {
		return err
	}
	k.Description, k.AllowList = got.GetDescription(), keepSpelling(k.AllowList, stringSet(got.GetAllowList()), sameRanges)
	k.readLimits(got.GetLimits())
	readTime(&k.ExpiresAt, got.GetExpireTime())
	if stored := readPermissions(got.GetPermissions()); !samePermissions(k.Permissions, stored) { // the server spells out full access
		k.Permissions = stored
	}
	return nil
}

func (k *apiKey) create(ctx context.Context, c *api.Client) (err error) {
	req := &flotillav1.CreateAPIKeyRequest{
		Description: k.Description, ExpireTime: timeOf(k.ExpiresAt), Permissions: permissionsOf(k.Permissions), Aws: k.AWS, AllowList: k.AllowList,
		Limits: k.limits(),
	}
	var created interface {
		GetApiKey() *flotillav1.APIKey
		GetSecret() string
		GetAws() *flotillav1.AWSPair
	}
	if !k.Tenant.IsNull() {
		created, err = c.Admin.CreateAPIKey(ctx, &adminv1.CreateAPIKeyRequest{Tenant: k.Tenant.ValueString(), Key: req})
	} else {
		created, err = c.Tenant.CreateAPIKey(ctx, req)
	}
	if err != nil {
		return err
	}
	k.ID, k.Secret = created.GetApiKey().GetId(), created.GetSecret()
	k.AWSAccessKeyID, k.AWSSecretAccessKey = created.GetAws().GetAccessKeyId(), created.GetAws().GetSecretAccessKey()
	switch stored := created.GetApiKey().GetAllowList(); {
	case k.AllowList == nil: // unknown in the plan
		k.AllowList = stringSet(stored)
	case len(stored) > len(k.AllowList):
		return errors.Join(errors.New("allow_list cannot be empty, because the provider's API key has an allow-list: omit it to inherit that list"), k.revoke(ctx, c))
	}
	return nil
}

func (k *apiKey) update(ctx context.Context, c *api.Client, prior *apiKey) (err error) {
	if k.Description != prior.Description || !proto.Equal(k.limits(), prior.limits()) {
		req := &flotillav1.UpdateAPIKeyRequest{Id: k.ID, Description: &k.Description, Limits: k.limits()}
		if !k.Tenant.IsNull() {
			_, err = c.SettingsAdmin.UpdateAPIKey(ctx, &adminv1.UpdateAPIKeyRequest{Tenant: k.Tenant.ValueString(), Key: req})
		} else {
			_, err = c.Settings.UpdateAPIKey(ctx, req)
		}
	}
	if err != nil || slices.Equal(stringSet(k.AllowList), stringSet(prior.AllowList)) {
		return err
	}
	req := &flotillav1.SetAllowListRequest{KeyId: k.ID, Ranges: k.AllowList}
	if !k.Tenant.IsNull() {
		_, err = c.SettingsAdmin.SetAllowList(ctx, &adminv1.SetAllowListRequest{Tenant: k.Tenant.ValueString(), List: req})
	} else {
		_, err = c.Settings.SetAllowList(ctx, req)
	}
	return err
}

// delete lets a rotated key expire. A rotation changes expires_at, so the next apply replaces the key, while applications
// still rely on the overlap.
func (k *apiKey) delete(ctx context.Context, c *api.Client) error {
	got, err := k.get(ctx, c)
	if err != nil {
		return err
	}
	if end := got.GetExpireTime().AsTime(); got.GetReplacedBy() != "" && end.After(time.Now()) {
		return fmt.Errorf("%w: it stays valid until %s, unless you run `flotilla key revoke %s`. Terraform does not manage its successor, %s",
			errRotated, end.Format(time.RFC3339), k.ID, got.GetReplacedBy())
	}
	return k.revoke(ctx, c)
}

func (k *apiKey) revoke(ctx context.Context, c *api.Client) (err error) {
	if !k.Tenant.IsNull() {
		_, err = c.Admin.RevokeAPIKey(ctx, &adminv1.RevokeAPIKeyRequest{Tenant: k.Tenant.ValueString(), Id: k.ID})
	} else {
		_, err = c.Tenant.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: k.ID})
	}
	return err
}

func (k *apiKey) get(ctx context.Context, c *api.Client) (*flotillav1.APIKey, error) {
	keys, err := k.list(ctx, c)
	i := slices.IndexFunc(keys, func(key *flotillav1.APIKey) bool { return key.GetId() == k.ID })
	if i < 0 {
		return nil, cmp.Or(err, errNotFound)
	}
	return keys[i], nil
}

func (k *apiKey) list(ctx context.Context, c *api.Client) ([]*flotillav1.APIKey, error) {
	if !k.Tenant.IsNull() {
		list, err := c.Admin.ListAPIKeys(ctx, &adminv1.ListAPIKeysRequest{Tenant: k.Tenant.ValueString()})
		return list.GetApiKeys(), err
	}
	list, err := c.Tenant.ListAPIKeys(ctx, &flotillav1.ListAPIKeysRequest{})
	return list.GetApiKeys(), err
}

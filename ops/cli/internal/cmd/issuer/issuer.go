// Package issuer implements `flotilla issuer`, which manages the OpenID Connect issuers that a tenant trusts.
package issuer

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/allowflag"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// A stored issuer is an issuer with the state that the API reports separately.
type stored struct {
	*flotillav1.Issuer
	version     uint64
	unreachable bool
}

// NewCommand returns `flotilla issuer`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := cmdline.Group("issuer", "Accept OIDC tokens from CI systems and Kubernetes instead of API keys",
		newSetCommand(env), newGetCommand(env), newListCommand(env), newDeleteCommand(env), newAddRuleCommand(env), newRemoveRuleCommand(env))
	cmd.SuggestFor = []string{"oidc"}
	cmd.Long = `Manages the OpenID Connect (OIDC) issuers that a tenant trusts. Applications can send an issuer's
tokens instead of an API key. A token gets the permissions of all rules that match its claims.

These commands require the admin permission. To let people sign in, see 'flotilla sso'.`
	return cmd
}

func newGetCommand(env *term.Env) *cobra.Command {
	return api.OwnTenantCommand(env, &cobra.Command{
		Use: "get NAME", Short: "Show an issuer and its rules", Example: "  $ flotilla issuer get ci",
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		found, err := find(ctx, tenant, args[0])
		switch {
		case err != nil:
			return err
		case found.Issuer == nil:
			return notFound(args[0])
		case out.JSON:
			return out.PrintJSON(found.object())
		}
		err = out.PrintTable([]string{"SETTING", "VALUE"}, [][]string{
			{"name", found.GetName()},
			{"URL", found.GetIssuer()},
			{"audience", found.GetAudience()},
			{"signing keys", found.keySource()},
			{"version", output.Int(found.version)},
		})
		if err != nil {
			return err
		}
		if err := out.Println(); err != nil {
			return err
		}
		var rows [][]string
		for i, rule := range found.GetRules() {
			rows = append(rows, []string{output.Int(i + 1), allowflag.FormatClaims(rule.GetClaims()), allowflag.Format(rule.GetPermissions())})
		}
		return out.PrintTable([]string{"RULE", "CLAIMS", "ALLOWS"}, rows)
	})
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.OwnTenantCommand(env, &cobra.Command{
		Use: "list", Short: "List the tenant's issuers",
		Long: `Lists the tenant's issuers. An issuer is shown as unreachable if the node that responds failed to
fetch its signing keys on the last attempt.`,
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, _ []string) error {
		issuers, err := list(ctx, tenant)
		if err != nil {
			return err
		}
		objects, rows := make([]output.Object, len(issuers)), make([][]string, len(issuers))
		for i, s := range issuers {
			objects[i] = s.object()
			rows[i] = []string{s.GetName(), s.GetIssuer(), s.GetAudience(), output.Int(len(s.GetRules())), s.keySource()}
		}
		return out.PrintEither(objects, []string{"NAME", "URL", "AUDIENCE", "RULES", "SIGNING KEYS"}, rows)
	})
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "delete NAME", Short: "Delete an issuer; its tokens normally stop working within two seconds",
		Long: `Deletes an issuer and its rules. Its tokens normally stop working within two seconds, and push
targets that were set with them are paused. On a terminal, it asks first unless --yes is given.`,
		Example: "  $ flotilla issuer delete ci",
	}
	req, yes := &flotillav1.DeleteIssuerRequest{}, cmdline.BindYes(cmd)
	cmdline.BindIfVersion(cmd, &req.IfVersion, versionShownBy)
	return api.OwnTenantCommand(env, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		req.Name = args[0]
		if err := env.ConfirmDelete(ctx, *yes, "the issuer "+args[0]+" with its rules"); err != nil {
			return err
		}
		if _, err := tenant.DeleteIssuer(ctx, req); err != nil {
			return err
		}
		return out.PrintDone(args[0] + " is deleted")
	})
}

const versionShownBy = "'issuer get'"

func list(ctx context.Context, tenant flotillav1connect.TenantServiceClient) ([]stored, error) {
	response, err := tenant.ListIssuers(ctx, &flotillav1.ListIssuersRequest{})
	if err != nil {
		return nil, err
	}
	issuers := make([]stored, len(response.GetIssuers()))
	for i, issuer := range response.GetIssuers() {
		name := issuer.GetName()
		issuers[i] = stored{Issuer: issuer, version: response.GetVersions()[name], unreachable: slices.Contains(response.GetUnreachable(), name)}
	}
	return issuers, nil
}

// find returns the zero value if the issuer does not exist.
func find(ctx context.Context, tenant flotillav1connect.TenantServiceClient, name string) (stored, error) {
	issuers, err := list(ctx, tenant)
	if i := slices.IndexFunc(issuers, func(s stored) bool { return s.GetName() == name }); i >= 0 {
		return issuers[i], nil
	}
	return stored{}, err
}

func notFound(name string) error {
	return exit.NotFoundf("issuer %q not found: see 'flotilla issuer list'", name)
}

// object returns the JSON form, which has the fields of the API's Issuer message.
func (s stored) object() output.Object {
	return output.Object{
		{"name", s.GetName()},
		{"issuer", s.GetIssuer()},
		{"audience", s.GetAudience()},
		{"jwks?", s.GetJwks()},
		{"rules", output.Messages[*flotillav1.IssuerRule](s.GetRules())},
		{"unreachable?", s.unreachable},
		{"version", s.version},
	}
}

// keySource describes where the signing keys come from.
func (s stored) keySource() string {
	switch {
	case s.GetJwks() != "":
		return "static"
	case s.unreachable:
		return "discovery (unreachable)"
	default:
		return "discovery"
	}
}

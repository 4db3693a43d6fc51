package sso

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/allowflag"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

func (c commands) listRoles() *cobra.Command {
	return c.command(&cobra.Command{Use: "list", Short: "List the roles"}, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, _ []string) error {
		current, err := client.GetSSOProvider(ctx, &flotillav1.GetSSOProviderRequest{})
		if err != nil {
			return err
		}
		return output.Rows(out, current.GetProvider().GetRoles(), roleHeader(), c.roleRow)
	})
}

func (c commands) getRole() *cobra.Command {
	cmd := &cobra.Command{Use: "get NAME", Short: "Show a role's claims and what it grants"}
	return c.command(cmd, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, args []string) error {
		current, err := client.GetSSOProvider(ctx, &flotillav1.GetSSOProviderRequest{})
		if err != nil {
			return err
		}
		i := indexOf(current.GetProvider(), args[0])
		if i < 0 {
			return exit.NotFoundf("role %q not found", args[0])
		}
		return output.Row(out, current.GetProvider().GetRoles()[i], roleHeader(), c.roleRow)
	})
}

func roleHeader() []string { return []string{"NAME", "CLAIMS", "GRANTS"} }

func (c commands) roleRow(role *flotillav1.SSORole) []string {
	grants := role.GetOperatorRole()
	if !c.operators {
		grants = allowflag.Format(role.GetPermissions())
	}
	return []string{role.GetName(), allowflag.FormatClaims(role.GetClaims()), grants}
}

func (c commands) setRole() *cobra.Command {
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Create or change a role",
		Long: `A person who has all of a role's claims gets the role. A value that ends in * matches by prefix. The
change also applies to existing sessions.

An existing role keeps the settings that you omit. --claim replaces all of its claims.`,
		Example: `  $ flotilla sso role set admins --claim groups=platform --allow everything
  $ flotilla sso role set developers --claim groups=engineering --allow read,write,watch:staging`,
	}
	f, edit, role := cmd.Flags(), bindEdit(cmd), &flotillav1.SSORole{}
	claims := f.StringArray("claim", nil, "required claim as `NAME=VALUE`; can be repeated")
	var allow allowflag.Flag
	if c.operators {
		cmd.Example = "  $ flotilla operator sso role set on-call --claim groups=sre --role operator"
		f.StringVar(&role.OperatorRole, "role", "viewer", "viewer, operator or owner; the default applies only to a new role")
	} else {
		allow.Bind(f, `required for a new role; "everything" allows all actions`)
	}
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		role.Name = args[0]
		if role.Claims, err = allowflag.ParseClaims(*claims, "role"); err != nil {
			return err
		}
		role.Permissions, err = allow.Permissions()
		return err
	}
	return c.command(cmd, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, _ []string) error {
		return edit(ctx, client, out, "", func(p *flotillav1.SSOProvider) (string, error) {
			if p.GetIssuer() == "" {
				return "", exit.NotFoundf("there is no provider: set one with `%s set`", c.path)
			}
			if i := indexOf(p, role.GetName()); i >= 0 {
				current := p.GetRoles()[i]
				cmdline.CopyIfGiven(f, "claim", &current.Claims, role.GetClaims())
				cmdline.CopyIfGiven(f, "allow", &current.Permissions, role.GetPermissions())
				cmdline.CopyIfGiven(f, "role", &current.OperatorRole, role.GetOperatorRole())
				return "updated the role " + role.GetName(), nil
			}
			if len(role.GetClaims()) == 0 {
				return "", exit.Usagef("--claim is required for a new role, as in --claim groups=platform")
			}
			if !c.operators && len(role.GetPermissions()) == 0 {
				return "", exit.Usagef("--allow is required for a new role: use --allow everything for full access")
			}
			p.Roles = append(p.Roles, role)
			return "created the role " + role.GetName(), nil
		})
	})
}

func (c commands) deleteRole() *cobra.Command {
	cmd := &cobra.Command{Use: "delete NAME", Short: "Delete a role, and remove it from existing sessions"}
	edit, yes := bindEdit(cmd), cmdline.BindYes(cmd)
	return c.command(cmd, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, args []string) error {
		return edit(ctx, client, out, "", func(p *flotillav1.SSOProvider) (string, error) {
			i := indexOf(p, args[0])
			if i < 0 {
				return "", exit.NotFoundf("role %q not found", args[0])
			}
			p.Roles = slices.Delete(p.GetRoles(), i, i+1)
			return "deleted the role " + args[0], c.env.ConfirmDelete(ctx, *yes, "the role "+args[0])
		})
	})
}

func indexOf(p *flotillav1.SSOProvider, name string) int {
	return slices.IndexFunc(p.GetRoles(), func(role *flotillav1.SSORole) bool { return role.GetName() == name })
}

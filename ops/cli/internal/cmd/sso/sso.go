// Package sso implements `flotilla sso` and `flotilla operator sso`, which manage single sign-on.
package sso

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// commands creates the subcommands for a tenant or for the operators.
type commands struct {
	env       *term.Env
	operators bool
	// path is the command's name in examples and hints.
	path string
}

// NewCommand returns `flotilla sso`, or `flotilla operator sso`.
func NewCommand(env *term.Env, operators bool) *cobra.Command {
	c := commands{env, operators, "flotilla sso"}
	if operators {
		c.path = "flotilla operator sso"
	}
	cmd := cmdline.Group("sso", "Manage single sign-on: the provider, roles and sessions", c.get(), c.set(), c.delete(),
		cmdline.Group("role", "Grant access to people by their claims", c.getRole(), c.listRoles(), c.setRole(), c.deleteRole()),
		cmdline.Group("session", "List and revoke sessions", c.getSession(), c.listSessions(), c.revokeSessions()))
	if !operators {
		cmd.AddCommand(newOffboardCommand(env))
	}
	return cmd
}

func (c commands) command(cmd *cobra.Command, run api.RunFunc[flotillav1connect.SSOServiceClient]) *cobra.Command {
	return api.SSOCommand(c.env, c.operators, cmd, run)
}

func (c commands) get() *cobra.Command {
	return c.command(&cobra.Command{
		Use: "get", Aliases: []string{"show"}, Short: "Show the provider, and the redirect URI to register with it",
	}, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, _ []string) error {
		current, err := client.GetSSOProvider(ctx, &flotillav1.GetSSOProviderRequest{})
		if err != nil {
			return err
		}
		p := current.GetProvider()
		rows := [][]string{{"redirect URI", current.GetRedirectUri()}, {"issuer", cmp.Or(p.GetIssuer(), "none: single sign-on is off")}}
		if p != nil {
			rows = append(rows, [][]string{
				{"client ID", p.GetClientId()},
				{"additional scopes", cmp.Or(strings.Join(p.GetScopes(), ","), "-")},
				{"omitted scopes", cmp.Or(strings.Join(p.GetCompatibility().GetOmitScopes(), ","), "-")},
				{"skip UserInfo", strconv.FormatBool(p.GetCompatibility().GetSkipUserinfo())},
				{"name claim", p.GetNameClaim()},
				{"session lifetime", p.GetSessionLifetime().AsDuration().String()},
				{"roles", output.Int(len(p.GetRoles()))},
				{"version", output.Int(current.GetVersion())},
			}...)
		}
		if current.GetNeedsClientSecret() {
			out.Notef("nobody can sign in until the client secret is set again: use `%s set --client-secret-file FILE`", c.path)
		}
		if current.GetKeepsNamespaces() {
			out.Note("sessions cannot delete namespaces, because the credential that last changed these settings cannot")
		}
		return out.PrintEither(current, []string{"SETTING", "VALUE"}, rows)
	})
}

func (c commands) set() *cobra.Command {
	cmd := &cobra.Command{
		Use: "set", Short: "Set up or change the OpenID Connect provider",
		Long: `Changes the given settings, and keeps the others. A new issuer or client ID requires the client
secret, and revokes all sessions.`,
		Example: "  $ " + c.path + " set --issuer https://id.example.com --client-id flotilla --client-secret-file secret.txt",
	}
	f, yes, edit := cmd.Flags(), cmdline.BindYes(cmd), bindEdit(cmd)
	issuer, id := f.String("issuer", "", "the provider's issuer `URL`"), f.String("client-id", "", "the client ID")
	file := f.String("client-secret-file", "", `file with the client secret, or "-" for stdin`)
	scopes := f.StringSlice("scopes", nil, "comma-separated additional scopes, such as groups")
	omit := f.StringSlice("omit-scopes", nil, "comma-separated default scopes not to request: email, profile or offline_access")
	skip := f.Bool("skip-userinfo", false, "take claims only from the ID token, and do not call the UserInfo endpoint")
	name := f.String("name-claim", "", "claim that names a person in the audit log (initially the verified email)")
	lifetime := f.Duration("session-lifetime", 0, "how long new sessions last, from 15m to 30d (initially 12h)")
	config.OnCommandLine(f, "issuer", "client-id", "client-secret-file", "scopes", "omit-scopes", "skip-userinfo", "name-claim", "session-lifetime")
	var secret string
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if f.Changed("client-secret-file") {
			if secret, err = c.env.ReadSecret(*file); err != nil {
				return exit.Usagef("--client-secret-file: %w", err)
			}
		}
		return nil
	}
	return c.command(cmd, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, _ []string) error {
		return edit(ctx, client, out, secret, func(p *flotillav1.SSOProvider) (done string, err error) {
			wasIssuer, wasID := p.GetIssuer(), p.GetClientId()
			p.Issuer, p.ClientId = cmp.Or(strings.TrimSpace(*issuer), wasIssuer), cmp.Or(strings.TrimSpace(*id), wasID)
			if p.GetIssuer() == "" || p.GetClientId() == "" {
				return "", exit.Usagef("a new provider requires --issuer, --client-id and --client-secret-file")
			}
			if f.Changed("scopes") {
				p.Scopes = *scopes
			}
			if f.Changed("omit-scopes") || f.Changed("skip-userinfo") {
				p.Compatibility = cmp.Or(p.GetCompatibility(), &flotillav1.SSOCompatibility{})
			}
			if f.Changed("omit-scopes") {
				p.Compatibility.OmitScopes = *omit
			}
			if f.Changed("skip-userinfo") {
				p.Compatibility.SkipUserinfo = *skip
			}
			if f.Changed("name-claim") {
				p.NameClaim = *name
			}
			if f.Changed("session-lifetime") {
				p.SessionLifetime = durationpb.New(*lifetime)
			}
			if wasIssuer != "" && (p.GetIssuer() != wasIssuer || p.GetClientId() != wasID) {
				err = c.env.ConfirmDelete(ctx, *yes, "all sessions of the previous provider")
			}
			if done = "saved the provider"; len(p.GetRoles()) == 0 {
				done += "; nobody can sign in until you add a role with `" + c.path + " role set`"
			}
			return done, err
		})
	})
}

// An editFunc reads the provider, changes it, and saves it unless someone else has changed it since.
type editFunc func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, secret string, change func(*flotillav1.SSOProvider) (done string, err error)) error

// bindEdit adds --if-version to cmd.
func bindEdit(cmd *cobra.Command) editFunc {
	version := cmd.Flags().Uint64("if-version", 0, "fail unless the settings have this version; 0 means that there is no provider")
	config.OnCommandLine(cmd.Flags(), "if-version")
	return func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, secret string, change func(*flotillav1.SSOProvider) (string, error)) error {
		current, err := client.GetSSOProvider(ctx, &flotillav1.GetSSOProviderRequest{})
		if err != nil {
			return err
		}
		if !cmd.Flags().Changed("if-version") {
			*version = current.GetVersion()
		}
		p := cmp.Or(current.GetProvider(), &flotillav1.SSOProvider{})
		done, err := change(p)
		if err != nil {
			return err
		}
		if _, err := client.SetSSOProvider(ctx, &flotillav1.SetSSOProviderRequest{Provider: p, ClientSecret: secret, IfVersion: version}); err != nil {
			return err
		}
		return out.PrintDone(done)
	}
}

func (c commands) delete() *cobra.Command {
	cmd := &cobra.Command{Use: "delete", Short: "Turn single sign-on off, and revoke all sessions"}
	req, yes := &flotillav1.DeleteSSOProviderRequest{}, cmdline.BindYes(cmd)
	cmdline.BindIfVersion(cmd, &req.IfVersion, "'sso get'")
	return c.command(cmd, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, _ []string) error {
		if err := c.env.ConfirmDelete(ctx, *yes, "the provider with its roles and sessions"); err != nil {
			return err
		}
		if _, err := client.DeleteSSOProvider(ctx, req); err != nil {
			return err
		}
		return out.PrintDone("single sign-on is off")
	})
}

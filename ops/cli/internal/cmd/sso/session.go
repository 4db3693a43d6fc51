package sso

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

func (c commands) listSessions() *cobra.Command {
	return c.command(&cobra.Command{Use: "list", Short: "List the active sessions"}, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, _ []string) error {
		response, err := client.ListSSOSessions(ctx, &flotillav1.ListSSOSessionsRequest{})
		if err != nil {
			return err
		}
		noteRefreshErrors(out, response.GetSessions()...)
		return output.Rows(out, response.GetSessions(), sessionHeader(), sessionRow)
	})
}

func (c commands) getSession() *cobra.Command {
	cmd := &cobra.Command{Use: "get ID", Short: "Show an active session"}
	return c.command(cmd, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, args []string) error {
		response, err := client.ListSSOSessions(ctx, &flotillav1.ListSSOSessionsRequest{})
		if err != nil {
			return err
		}
		i := slices.IndexFunc(response.GetSessions(), func(s *flotillav1.SSOSession) bool { return s.GetId() == args[0] })
		if i < 0 {
			return exit.NotFoundf("no active session matches: see `%s session list`", c.path)
		}
		noteRefreshErrors(out, response.GetSessions()[i])
		return output.Row(out, response.GetSessions()[i], sessionHeader(), sessionRow)
	})
}

// noteRefreshErrors reports the errors that the table has no column for.
func noteRefreshErrors(out *output.Printer, sessions ...*flotillav1.SSOSession) {
	for _, s := range sessions {
		if s.GetRefreshError() != "" && !out.JSON {
			out.Notef("the last refresh of session %s failed: %s", s.GetId(), term.Quote(s.GetRefreshError()))
		}
	}
}

func sessionHeader() []string {
	return []string{"ID", "PERSON", "ROLES", "CLIENT", "ADDRESS", "SIGNED IN", "EXPIRES"}
}

func sessionRow(s *flotillav1.SSOSession) []string {
	return []string{
		s.GetId(), s.GetPerson(), cmp.Or(strings.Join(s.GetRoles(), ","), "-"), s.GetClient(), s.GetAddress(),
		output.Timestamp(s.GetCreateTime()), output.Timestamp(s.GetExpireTime()),
	}
}

func (c commands) revokeSessions() *cobra.Command {
	cmd := &cobra.Command{
		Use: "revoke [ID]", Aliases: []string{"delete"}, Short: "Revoke a session, or all sessions of a person",
		Long:    "Revocation normally takes up to two seconds. The person can sign in again while they have a role.",
		Example: "  $ " + c.path + " session revoke --person ann@example.com",
	}
	person, req := cmd.Flags().String("person", "", "revoke all sessions of this person"), &flotillav1.RevokeSSOSessionsRequest{}
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		switch {
		case (len(args) == 0) == (*person == ""):
			return exit.Usagef("give either a session ID or --person")
		case len(args) == 0:
			req.Target = &flotillav1.RevokeSSOSessionsRequest_Person{Person: *person}
		default:
			req.Target = &flotillav1.RevokeSSOSessionsRequest_Id{Id: args[0]}
		}
		return nil
	}
	return c.command(cmd, func(ctx context.Context, client flotillav1connect.SSOServiceClient, out *output.Printer, _ []string) error {
		response, err := client.RevokeSSOSessions(ctx, req)
		if err != nil {
			return err
		}
		if response.GetRevoked() == 0 {
			return exit.NotFoundf("no active session matches: see `%s session list`", c.path)
		}
		return out.PrintResult(response, "sessions revoked: %d\n", response.GetRevoked())
	})
}

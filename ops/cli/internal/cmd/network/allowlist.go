// Package network implements `flotilla allowlist`, which manages the IP allow-lists of a tenant and its API keys.
package network

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// NewCommand returns `flotilla allowlist`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("allowlist", "Restrict a tenant or an API key to IP addresses",
		newListCommand(env), newAddCommand(env), newRemoveCommand(env), newSetCommand(env), newClearCommand(env))
}

func newListCommand(env *term.Env) *cobra.Command {
	req := &flotillav1.GetAllowListRequest{}
	cmd := &cobra.Command{Use: "list", Aliases: []string{"get"}, Short: "List the allowed addresses, and show your own"}
	bindKey(cmd, &req.KeyId)
	return api.SettingsCommand(env, cmd, func(ctx context.Context, settings flotillav1connect.SettingsServiceClient, out *output.Printer, _ []string) error {
		response, err := settings.GetAllowList(ctx, req)
		if err != nil {
			return err
		}
		if address := response.GetCallerAddress(); address != "" && !out.JSON {
			env.Note("your address is", address)
		}
		return printList(out, response.GetAllowList(), response.GetCallerAddress())
	})
}

func newAddCommand(env *term.Env) *cobra.Command {
	return editCommand(env, &cobra.Command{
		Use:   "add [RANGE...]",
		Short: "Allow IP addresses or CIDR ranges",
		Long: `Adds entries to an allow-list. Once a list has an entry, all other addresses are rejected within two
seconds, including on open streams. A request must pass the lists of both its tenant and its API key.
A key that has a list cannot widen it: that requires another admin credential, or an operator.`,
		Example: `  $ flotilla allowlist add 203.0.113.0/24 2001:db8::/32
  $ flotilla allowlist add 203.0.113.7 --key kvu2hbl4ykk5xtsq
  $ flotilla allowlist add 198.51.100.4 --tenant acme        # as an operator, after a lockout`,
	}, func(current, given []string) ([]string, error) {
		for _, entry := range given {
			if !slices.ContainsFunc(current, sameRange(entry)) {
				current = append(current, entry)
			}
		}
		return current, nil
	})
}

func newRemoveCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "remove [RANGE...]", Aliases: []string{"delete"}, Short: "Remove entries from an allow-list"}
	return editCommand(env, cmd, func(current, given []string) ([]string, error) {
		for _, entry := range given {
			if !slices.ContainsFunc(current, sameRange(entry)) {
				return nil, exit.NotFoundf("%s is not an entry of the allow-list, so nothing was removed: see 'flotilla allowlist list'", entry)
			}
		}
		current = slices.DeleteFunc(current, func(entry string) bool { return slices.ContainsFunc(given, sameRange(entry)) })
		if len(current) == 0 {
			return nil, exit.Usagef("removing the last entry would allow every address: use 'flotilla allowlist clear' for that")
		}
		return current, nil
	})
}

func newSetCommand(env *term.Env) *cobra.Command {
	return editCommand(env, &cobra.Command{
		Use: "set [RANGE...]", Short: "Replace an allow-list", Example: "  $ flotilla allowlist set --file offices.txt",
	}, func(_, given []string) ([]string, error) { return given, nil })
}

func newClearCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "clear", Short: "Delete an allow-list, which allows every address"}
	req, yes := bindRequest(cmd), cmdline.BindYes(cmd)
	return api.SettingsCommand(env, cmd, func(ctx context.Context, settings flotillav1connect.SettingsServiceClient, out *output.Printer, _ []string) error {
		if err := env.ConfirmDelete(ctx, *yes, "the allow-list (every address will be allowed)"); err != nil {
			return err
		}
		return save(ctx, settings, out, req)
	})
}

// editCommand completes cmd as a command that computes a new list from the current one and the given ranges.
func editCommand(env *term.Env, cmd *cobra.Command, edit func(current, given []string) ([]string, error)) *cobra.Command {
	req, f := bindRequest(cmd), cmd.Flags()
	f.BoolVar(&req.Force, "force", false, "apply the change even if it locks you out")
	file := f.String("file", "", "file with one address or range per line; # starts a comment")
	config.OnCommandLine(f, "force", "file")
	var given []string
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		var text []byte
		if *file != "" {
			if text, err = textfile.Read(*file); err != nil {
				return exit.Usagef("--file: %w", err)
			}
		}
		given, err = cmdline.ParseRanges(strings.Join(args, "\n") + "\n" + string(text))
		return exit.Usage(err)
	}
	return api.SettingsCommand(env, cmd, func(ctx context.Context, settings flotillav1connect.SettingsServiceClient, out *output.Printer, _ []string) error {
		expected := req.IfVersion
		attempt := func() error {
			current, err := settings.GetAllowList(ctx, &flotillav1.GetAllowListRequest{KeyId: req.GetKeyId()})
			if err != nil {
				return err
			}
			req.IfVersion = cmp.Or(expected, new(current.GetAllowList().GetVersion()))
			if req.Ranges, err = edit(current.GetAllowList().GetRanges(), given); err != nil {
				return err
			}
			if err = save(ctx, settings, out, req); err == nil && len(current.GetAllowList().GetRanges()) == 0 {
				env.Note("the list was empty, so all other addresses are now rejected")
			}
			return err
		}
		if expected != nil {
			return attempt()
		}
		return api.RetryConflicts(attempt)
	})
}

func bindRequest(cmd *cobra.Command) *flotillav1.SetAllowListRequest {
	req := &flotillav1.SetAllowListRequest{}
	bindKey(cmd, &req.KeyId)
	cmdline.BindIfVersion(cmd, &req.IfVersion, "'allowlist list -o json'")
	return req
}

func bindKey(cmd *cobra.Command, id *string) {
	cmd.Flags().Var(cmdline.Value("ID", "", func(text string) error {
		if *id = text; text == "" { // an unset shell variable must not select the tenant's list
			return errors.New("expected an API key ID")
		}
		return nil
	}), "key", "use the list of this API key instead of the tenant's")
	config.OnCommandLine(cmd.Flags(), "key")
}

// sameRange matches every spelling of a range. Both sides have been validated.
func sameRange(entry string) func(string) bool {
	want, _ := allowlist.ParseRange(entry)
	return func(other string) bool {
		got, _ := allowlist.ParseRange(other)
		return got == want
	}
}

func save(ctx context.Context, settings flotillav1connect.SettingsServiceClient, out *output.Printer, req *flotillav1.SetAllowListRequest) error {
	response, err := settings.SetAllowList(ctx, req)
	if err != nil {
		return err
	}
	return printList(out, response.GetAllowList(), "")
}

func printList(out *output.Printer, list *flotillav1.AllowList, caller string) error {
	if out.JSON {
		return out.PrintJSON(output.Object{{"ranges", append([]string{}, list.GetRanges()...)}, {"version", list.GetVersion()}, {"caller_address?", caller}})
	}
	if len(list.GetRanges()) == 0 {
		out.Note("the list is empty, so it allows every address")
	}
	for _, entry := range list.GetRanges() {
		if err := out.Println(entry); err != nil {
			return err
		}
	}
	return nil
}

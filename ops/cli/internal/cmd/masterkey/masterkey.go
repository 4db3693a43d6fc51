// Package masterkey implements `flotilla master-key`, which rotates and retires a cluster's master keys.
package masterkey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

const (
	kindTokens  = adminv1.MasterKeyKind_MASTER_KEY_KIND_TOKENS
	kindAWS     = adminv1.MasterKeyKind_MASTER_KEY_KIND_AWS
	kindSecrets = adminv1.MasterKeyKind_MASTER_KEY_KIND_SECRETS
)

// NewCommand returns `flotilla master-key`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := cmdline.Group("master-key", "Rotate and retire the cluster's master keys",
		newListCommand(env), newRotateCommand(env), newDependentsCommand(env), newRetireCommand(env))
	cmd.Long = `Master keys sign tokens, derive AWS secret access keys, and encrypt the secrets of push targets
and single sign-on. With 'flotilla serve --root-key-file', they are stored encrypted.

If the root key is lost, restart every node with a new key file and --lost-root-key ID. The cluster
then replaces its master keys, which cannot be undone. Data, API keys and operator credentials keep
working, and 'flotilla master-key dependents' lists the credentials to reissue.`
	return cmd
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.MasterKeyCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List the master keys and the root key",
		Long: `Lists the master keys. The first key of each kind is created on first use. A key that "was
plaintext" may still be in Raft logs and disk snapshots, so rotate and retire it.`,
		Example: "  $ flotilla master-key list",
	}, func(ctx context.Context, client adminv1connect.MasterKeyServiceClient, out *output.Printer, _ []string) error {
		return printKeys(ctx, client, out)
	})
}

func printKeys(ctx context.Context, client adminv1connect.MasterKeyServiceClient, out *output.Printer) error {
	list, err := client.ListMasterKeys(ctx, &adminv1.ListMasterKeysRequest{})
	if err != nil {
		return err
	}
	if out.JSON {
		return out.PrintJSON(list)
	}
	var rows [][]string
	for _, key := range list.GetKeys() {
		stored := "wrapped"
		if list.GetRootKeyId() == "" {
			stored = "plaintext"
		} else if !key.GetAlwaysWrapped() {
			stored = "wrapped, was plaintext"
		}
		rows = append(rows, []string{
			key.GetId(), nameOf(key.GetKind()), nameOf(key.GetState()), stored, output.Timestamp(key.GetCreateTime()), output.Timestamp(key.GetNeededUntil()),
		})
	}
	root := cmp.Or(list.GetRootKeyId(), "none")
	if pending := list.GetRootKeyPending(); pending != "" {
		root += " (a change is pending, because " + pending + ")"
	}
	if err := out.Printf("root key: %s\n\n", root); err != nil {
		return err
	}
	return out.PrintTable([]string{"ID", "KIND", "STATE", "STORED", "CREATED", "NEEDED UNTIL"}, rows)
}

// nameOf returns the last word of an enum value.
func nameOf(value fmt.Stringer) string {
	name := value.String()
	return strings.ToLower(name[strings.LastIndex(name, "_")+1:])
}

func newRotateCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate KIND",
		Short: "Replace the master key for tokens, aws, secrets or all",
		Long: `Creates a new master key, and re-encrypts stored secrets with it. KIND is tokens, aws, secrets or
all. Every credential keeps working until you retire the old key. If the command is interrupted,
run it again.

A new token key is published for a day before it signs, because other services may cache the
cluster's public keys. If only Flotilla verifies your tokens, or after a leak, use --sign-now.`,
		Example: "  $ flotilla master-key rotate secrets\n  $ flotilla master-key rotate all --sign-now",
	}
	signNow := cmd.Flags().Bool("sign-now", false, "sign tokens with the new key immediately")
	return api.MasterKeyCommand(env, cmd, func(ctx context.Context, client adminv1connect.MasterKeyServiceClient, out *output.Printer, args []string) error {
		kinds := slices.DeleteFunc([]adminv1.MasterKeyKind{kindTokens, kindAWS, kindSecrets}, func(kind adminv1.MasterKeyKind) bool {
			return args[0] != "all" && args[0] != nameOf(kind)
		})
		if len(kinds) == 0 {
			return exit.Usage(fmt.Errorf("invalid kind %q: expected tokens, aws, secrets or all", args[0]))
		}
		if _, err := client.RotateMasterKeys(ctx, &adminv1.RotateMasterKeysRequest{Kinds: kinds, SignNow: *signNow}); err != nil {
			return err
		}
		if slices.Contains(kinds, kindSecrets) {
			if err := reencryptSecrets(ctx, client, out); err != nil {
				return fmt.Errorf("the key was rotated, but some secrets still use the old key until 'flotilla master-key retire' re-encrypts them: %w", err)
			}
		}
		out.Notef("old keys stay valid: check 'flotilla master-key dependents', and then run 'flotilla master-key retire ID'")
		return printKeys(ctx, client, out)
	})
}

// reencryptSecrets fails if a secret still uses an old key afterwards. A secret whose key is missing can only be reissued.
func reencryptSecrets(ctx context.Context, client adminv1connect.MasterKeyServiceClient, out *output.Printer) error {
	left, err := scan(ctx, client, kindSecrets, "", true)
	left = slices.DeleteFunc(left, func(d *adminv1.KeyDependent) bool { return len(d.GetKeyIds()) == 0 })
	if err != nil || len(left) == 0 {
		return err
	}
	for _, d := range left {
		out.Notef("%s of the tenant %s: %s", d.GetCredential(), d.GetTenant(), d.GetAdvice())
	}
	return errors.New("the credentials above were not re-encrypted")
}

func newDependentsCommand(env *term.Env) *cobra.Command {
	return api.MasterKeyCommand(env, &cobra.Command{
		Use:   "dependents",
		Short: "List the credentials that depend on an old or missing master key",
		Long: `Lists the AWS access keys, push targets, single sign-on providers and sessions that depend on an
old master key. A credential whose key is "missing" must be reissued. The command reads every
namespace. Tokens are not listed, because they are not stored and expire within 15 minutes.`,
		Example: "  $ flotilla master-key dependents",
	}, func(ctx context.Context, client adminv1connect.MasterKeyServiceClient, out *output.Printer, _ []string) error {
		aws, err := scan(ctx, client, kindAWS, "", false)
		if err != nil {
			return err
		}
		secrets, err := scan(ctx, client, kindSecrets, "", false)
		if err != nil {
			return err
		}
		return printDependents(out, slices.Concat(aws, secrets))
	})
}

// scan returns the stored credentials that depend on a key, or on any old or missing key of the kind if id is empty.
func scan(ctx context.Context, client adminv1connect.MasterKeyServiceClient, kind adminv1.MasterKeyKind, id string, reencrypt bool) (list []*adminv1.KeyDependent, err error) {
	if kind == kindTokens {
		return nil, nil
	}
	for req := (&adminv1.ScanDependentsRequest{Kind: kind, Reencrypt: reencrypt}); ; {
		page, err := client.ScanDependents(ctx, req)
		if err != nil {
			return nil, err
		}
		for _, d := range page.GetDependents() {
			if id == "" || slices.Contains(d.GetKeyIds(), id) {
				list = append(list, d)
			}
		}
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return list, nil
		}
	}
}

func printDependents(out *output.Printer, list []*adminv1.KeyDependent) error {
	return output.Rows(out, list, []string{"MASTER KEY", "TENANT", "CREDENTIAL", "ACTION"}, func(d *adminv1.KeyDependent) []string {
		return []string{cmp.Or(strings.Join(d.GetKeyIds(), ","), "missing"), cmp.Or(d.GetTenant(), "(operators)"), d.GetCredential(), d.GetAdvice()}
	})
}

func newRetireCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retire ID",
		Short: "Delete an old master key; this cannot be undone",
		Long: `Re-encrypts the secrets that still use an old master key, and deletes the key. The command fails
while other credentials depend on the key, and for 20 minutes after the key was replaced.

Credentials in older backups may still need the key, and older encrypted cluster backups still
contain it. Take a new backup afterwards.`,
		Example: "  $ flotilla master-key retire 5f0c2a9be1d47c36",
	}
	force, yes := cmd.Flags().Bool("force", false, "retire the key even if credentials stop working"), cmdline.BindYes(cmd)
	return api.MasterKeyCommand(env, cmd, func(ctx context.Context, client adminv1connect.MasterKeyServiceClient, out *output.Printer, args []string) error {
		key, err := findRetirable(ctx, client, args[0], *force)
		if err != nil {
			return err
		}
		dependents, err := scan(ctx, client, key.GetKind(), key.GetId(), true)
		if err != nil {
			return err
		}
		if len(dependents) > 0 && !*force {
			return errors.Join(printDependents(out, dependents), errors.New("these credentials depend on the key: replace them first, or use --force"))
		}
		for _, d := range dependents {
			out.Notef("warning: %s of the tenant %s depends on the key", d.GetCredential(), d.GetTenant())
		}
		if key.GetKind() != kindTokens { // backups contain neither tokens nor their keys
			out.Notef("warning: credentials that you restore into this cluster from older backups may need this key, and must then be reissued. " +
				"Older encrypted cluster backups still contain the key. Take a new backup afterwards.")
		}
		if err := out.ConfirmDelete(ctx, *yes, "the master key "+key.GetId()); err != nil {
			return err
		}
		// The server would repeat both checks, but could not finish the scan of a large cluster in one call.
		if _, err := client.RetireMasterKey(ctx, &adminv1.RetireMasterKeyRequest{Id: key.GetId(), Force: true}); err != nil {
			return err
		}
		return out.PrintDone("retired the master key " + key.GetId())
	})
}

// findRetirable runs before the scan. While a key is still needed, running calls can add credentials that the scan would miss.
func findRetirable(ctx context.Context, client adminv1connect.MasterKeyServiceClient, id string, force bool) (*adminv1.MasterKey, error) {
	list, err := client.ListMasterKeys(ctx, &adminv1.ListMasterKeysRequest{})
	if err != nil {
		return nil, err
	}
	for _, key := range list.GetKeys() {
		switch {
		case key.GetId() != id:
		case key.GetState() == adminv1.MasterKeyState_MASTER_KEY_STATE_CURRENT:
			return nil, fmt.Errorf("the master key %s is current: only a key that 'flotilla master-key rotate' has replaced can be retired", id)
		case key.GetNeededUntil() != nil && !force:
			return nil, fmt.Errorf("tokens, sign-ins or running calls may need the key until %s: wait, or use --force", output.Timestamp(key.GetNeededUntil()))
		default:
			return key, nil
		}
	}
	return nil, fmt.Errorf("the master key %q is unknown or already retired: see 'flotilla master-key list'", id)
}

package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

func newKeyCommand(env *Env) *cobra.Command {
	return group("key", "Create, list, rotate and revoke a tenant's API keys",
		newKeyCreateCommand(env), newKeyListCommand(env), newKeyRotateCommand(env), newKeyRevokeCommand(env), newKeyTokenCommand(env))
}

// expiry is the time that --expires, a time from now on, says; absent if it is 0.
func expiry(after time.Duration) (*timestamppb.Timestamp, error) {
	switch {
	case after < 0:
		return nil, usageError{fmt.Errorf("--expires is %s, and takes a time from now on, such as 720h", after)}
	case after == 0:
		return nil, nil //nolint:nilnil // none
	}
	return timestamppb.New(time.Now().Add(after)), nil
}

// keySpecFlags say what a key shall be.
type keySpecFlags struct {
	description string
	expires     time.Duration
	allow       allowFlag
}

func (k *keySpecFlags) bind(f *pflag.FlagSet) {
	f.StringVar(&k.description, "description", "", "what the key is for")
	f.DurationVar(&k.expires, "expires", 0, "after how long it ends; 0 is never")
	k.allow.bind(f)
}

// allowFlag is what a credential shall allow.
type allowFlag struct{ texts []string }

func (a *allowFlag) bind(f *pflag.FlagSet) {
	f.StringArrayVar(&a.texts, "allow", nil, "what it allows, as `ACTIONS[:NAMESPACE[:PREFIX]]`, such as read,watch:default:config/; can be given more often (default: everything). Actions are "+actionNames())
}

// actionNames are the actions that --allow takes.
func actionNames() string {
	return strings.ReplaceAll((tenancy.AllActions | tenancy.ActionInspect).String(), "|", ", ")
}

func (k *keySpecFlags) request() (*flotillav1.CreateAPIKeyRequest, error) {
	expire, err := expiry(k.expires)
	if err != nil {
		return nil, err
	}
	req := &flotillav1.CreateAPIKeyRequest{Description: k.description, ExpireTime: expire}
	permissions, err := k.allow.permissions()
	if err != nil {
		return nil, err
	}
	req.Permissions = permissions.Proto()
	return req, nil
}

func (a *allowFlag) permissions() (permissions tenancy.Permissions, err error) {
	for _, text := range a.texts {
		actions, rest, _ := strings.Cut(text, ":")
		namespace, prefix, _ := strings.Cut(rest, ":")
		permission := tenancy.Permission{Namespace: namespace, Prefix: []byte(prefix)}
		for name := range strings.SplitSeq(actions, ",") {
			action, ok := tenancy.ParseAction(name)
			if !ok {
				return nil, usageError{fmt.Errorf("--allow: there is no action %q: it takes %s", name, actionNames())}
			}
			permission.Actions |= action
		}
		permissions = append(permissions, permission)
	}
	return permissions, nil
}

func newKeyCreateCommand(env *Env) *cobra.Command {
	opts, spec := &tenantOptions{}, &keySpecFlags{}
	var req *flotillav1.CreateAPIKeyRequest
	var aws bool
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create an API key, and print it once",
		Example: `  $ flotilla key create --description 'billing service'
  $ flotilla key create --allow read,watch:default:config/ --expires 720h
  $ export $(flotilla key create --aws --allow queue-send,queue-receive)
  $ flotilla key create --tenant acme        # as an operator`,
		Args: args(cobra.NoArgs),
		PreRunE: func(*cobra.Command, []string) (err error) {
			req, err = spec.request()
			return err
		},
	}
	spec.bind(cmd.Flags())
	cmd.Flags().BoolVar(&aws, "aws", false, awsUsage)
	return tenantCommand(env, opts, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, _ []string) error {
		req.Aws = aws
		made, err := tenant.CreateAPIKey(ctx, req)
		if err != nil {
			return err
		}
		warnOfNamespaces(ctx, env, tenant, req.GetPermissions())
		return printKey(env, opts.output.json(), made, aws)
	})
}

const awsUsage = "print the key as a pair for clients of SQS: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"

// madeKey is the answer that has a new key.
type madeKey interface {
	proto.Message
	GetApiKey() *flotillav1.APIKey
	GetSecret() string
	GetAws() *flotillav1.AWSPair
}

// printKey prints a new key, or its pair.
func printKey(env *Env, asJSON bool, made madeKey, aws bool) error {
	pair := made.GetAws()
	switch {
	case !aws:
		return printSecret(env, asJSON, made, made.GetSecret())
	case pair == nil:
		return fmt.Errorf("the node is of a version that gives no pairs: upgrade it, and revoke the key %s that it has made", made.GetApiKey().GetId())
	}
	if err := printSecret(env, asJSON, made, "AWS_ACCESS_KEY_ID="+pair.GetAccessKeyId()); err != nil || asJSON {
		return err
	}
	return say(env.Out, "AWS_SECRET_ACCESS_KEY="+pair.GetSecretAccessKey())
}

// warnOfNamespaces tells of permissions in namespaces that there are not: they may be misspelt. Who may not list
// them is told nothing.
func warnOfNamespaces(ctx context.Context, env *Env, tenant flotillav1connect.TenantServiceClient, permissions []*flotillav1.Permission) {
	if !slices.ContainsFunc(permissions, func(p *flotillav1.Permission) bool { return p.GetNamespace() != "" }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	list, err := listNamespaces(ctx, tenant)
	for _, p := range permissions {
		exists := slices.ContainsFunc(list, func(ns *flotillav1.Namespace) bool { return ns.GetName() == p.GetNamespace() })
		if err == nil && p.GetNamespace() != "" && !exists {
			tellf(env.Err, "flotilla: there is no namespace %q; what is allowed there holds once there is one\n", p.GetNamespace())
		}
	}
}

func newKeyListCommand(env *Env) *cobra.Command {
	opts := &tenantOptions{}
	return tenantCommand(env, opts, &cobra.Command{
		Use:   "list",
		Short: "List a tenant's API keys",
		Args:  args(cobra.NoArgs),
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, _ []string) error {
		response, err := tenant.ListAPIKeys(ctx, &flotillav1.ListAPIKeysRequest{})
		if err != nil {
			return err
		}
		header := []string{"ID", "CREATED", "ENDS", "LAST USED", "ALLOWS", "DESCRIPTION"}
		return printRows(env, opts.output.json(), response.GetApiKeys(), header, func(key *flotillav1.APIKey) []string {
			return []string{
				key.GetId(), timeText(key.GetCreateTime()), timeText(key.GetExpireTime()), timeText(key.GetLastUseTime()),
				allowsText(key), printable([]byte(key.GetDescription())),
			}
		})
	})
}

// timeText is a time in a table, as RFC 3339 in UTC; - if there is none.
func timeText(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return t.AsTime().Format(time.RFC3339)
}

// allowsText is what a key allows, in a table.
func allowsText(key *flotillav1.APIKey) string {
	text := permissionsText(key.GetPermissions())
	permissions, err := tenancy.ParsePermissions(key.GetPermissions())
	if err == nil && key.GetKeepsNamespaces() && permissions.Allow(tenancy.ActionAdmin, "", tenancy.AllKeys()) {
		text += " (but to delete namespaces)"
	}
	return text
}

// permissionsText is permissions in a table, spelled as --allow takes them.
func permissionsText(list []*flotillav1.Permission) string {
	permissions, err := tenancy.ParsePermissions(list)
	if err != nil {
		return "unknown"
	}
	var all []string
	for _, p := range permissions {
		text := strings.ReplaceAll(p.Actions.String(), "|", ",")
		if p.Actions == tenancy.AllActions {
			text = "everything"
		}
		if p.Namespace != "" || len(p.Prefix) > 0 {
			text += ":" + p.Namespace
		}
		if len(p.Prefix) > 0 {
			text += ":" + printable(p.Prefix)
		}
		all = append(all, text)
	}
	return strings.Join(all, " ")
}

func newKeyRotateCommand(env *Env) *cobra.Command {
	opts := &tenantOptions{}
	var overlap, expires time.Duration
	var aws bool
	var expire *timestamppb.Timestamp
	cmd := &cobra.Command{
		Use:   "rotate ID",
		Short: "Replace an API key by one that allows the same, and print it once",
		Long: `Makes a key that allows the same as another. Both are good for the overlap, in
which programs can change over; then the old one ends. The new one has the old
one's lifetime, from now on, unless --expires says another. For a key that never
ends in the place of one that does, create a key.`,
		Example: "  $ flotilla key rotate kvu2hbl4ykk5xtsq --overlap 48h",
		Args:    args(cobra.ExactArgs(1)),
		PreRunE: func(*cobra.Command, []string) (err error) {
			expire, err = expiry(expires)
			return err
		},
	}
	cmd.Flags().DurationVar(&overlap, "overlap", 24*time.Hour, "for how long the old key is still good, up to 30 days")
	cmd.Flags().DurationVar(&expires, "expires", 0, "after how long the new key ends (default: the lifetime of the old one, which may be never)")
	cmd.Flags().BoolVar(&aws, "aws", false, awsUsage)
	return tenantCommand(env, opts, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, args []string) error {
		made, err := tenant.RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: args[0], Overlap: durationpb.New(overlap), ExpireTime: expire, Aws: aws})
		if err != nil {
			return err
		}
		tellf(env.Err, "%s ends at %s.\n", args[0], timeText(made.GetReplaced().GetExpireTime()))
		return printKey(env, opts.output.json(), made, aws)
	})
}

func newKeyRevokeCommand(env *Env) *cobra.Command {
	opts := &tenantOptions{}
	return tenantCommand(env, opts, &cobra.Command{
		Use:   "revoke ID",
		Short: "End an API key within two seconds",
		Args:  args(cobra.ExactArgs(1)),
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, args []string) error {
		if _, err := tenant.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: args[0]}); err != nil {
			return err
		}
		return printDone(env, opts.output.json(), args[0]+" is revoked")
	})
}

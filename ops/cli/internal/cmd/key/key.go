// Package key implements `flotilla key`, which manages API keys and tokens.
package key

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

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
)

// NewCommand returns `flotilla key`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("key", "Create, list, rotate and revoke a tenant's API keys",
		newCreateCommand(env), newListCommand(env), newRotateCommand(env), newRevokeCommand(env), newTokenCommand(env))
}

// allowFlag is --allow, which lists a credential's permissions.
type allowFlag struct{ texts []string }

func (a *allowFlag) bind(f *pflag.FlagSet) {
	f.StringArrayVar(&a.texts, "allow", nil, "what it allows, as `ACTIONS[:NAMESPACE[:PREFIX]]`, such as read,watch:default:config/; can be given more often (default: everything). Actions are "+actionNames())
}

// actionNames lists the actions that --allow accepts.
func actionNames() string {
	return strings.ReplaceAll((tenancy.AllActions | tenancy.ActionInspect).String(), "|", ", ")
}

func (a *allowFlag) permissions() ([]*flotillav1.Permission, error) {
	var permissions tenancy.Permissions
	for _, text := range a.texts {
		actions, rest, _ := strings.Cut(text, ":")
		namespace, prefix, _ := strings.Cut(rest, ":")
		permission := tenancy.Permission{Namespace: namespace, Prefix: []byte(prefix)}
		for name := range strings.SplitSeq(actions, ",") {
			action, ok := tenancy.ParseAction(name)
			if !ok {
				return nil, exit.Usagef("--allow: there is no action %q: it takes %s", name, actionNames())
			}
			permission.Actions |= action
		}
		permissions = append(permissions, permission)
	}
	return permissions.Proto(), nil
}

func newCreateCommand(env *term.Env) *cobra.Command {
	req := &flotillav1.CreateAPIKeyRequest{}
	var expires time.Duration
	var allow allowFlag
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create an API key, and print it once",
		Example: `  $ flotilla key create --description 'billing service'
  $ flotilla key create --allow read,watch:default:config/ --expires 720h
  $ export $(flotilla key create --aws --allow queue-send,queue-receive)
  $ flotilla key create --tenant acme        # as an operator`,
		PreRunE: func(*cobra.Command, []string) (err error) {
			if req.ExpireTime, err = cmdline.Expiry(expires); err == nil {
				req.Permissions, err = allow.permissions()
			}
			return err
		},
	}
	cmd.Flags().StringVar(&req.Description, "description", "", "what the key is for")
	cmd.Flags().DurationVar(&expires, "expires", 0, "after how long it ends; 0 is never")
	allow.bind(cmd.Flags())
	cmd.Flags().BoolVar(&req.Aws, "aws", false, awsUsage)
	return api.TenantCommand(env, cmd, func(ctx context.Context, tenant api.TenantClient, out *output.Printer, _ []string) error {
		made, err := tenant.CreateAPIKey(ctx, req)
		if err != nil {
			return err
		}
		warnUnknownNamespaces(ctx, out.Env, tenant, req.GetPermissions())
		return printKey(out, made, req.GetAws())
	})
}

const awsUsage = "print the key as a pair for clients of SQS: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"

// keyResponse is a response that contains a new key.
type keyResponse interface {
	proto.Message
	GetApiKey() *flotillav1.APIKey
	GetSecret() string
	GetAws() *flotillav1.AWSPair
}

// printKey prints a new API key or its AWS access key.
func printKey(out *output.Printer, made keyResponse, aws bool) error {
	pair := made.GetAws()
	switch {
	case !aws:
		return out.PrintSecret(made, made.GetSecret())
	case pair == nil:
		return fmt.Errorf("the node is of a version that gives no pairs: upgrade it, and revoke the key %s that it has made", made.GetApiKey().GetId())
	}
	if err := out.PrintSecret(made, "AWS_ACCESS_KEY_ID="+pair.GetAccessKeyId()); err != nil || out.JSON {
		return err
	}
	return out.Println("AWS_SECRET_ACCESS_KEY=" + pair.GetSecretAccessKey())
}

// warnUnknownNamespaces warns about permissions for namespaces that do not exist, which may be typos. It stays silent
// if the caller cannot list namespaces.
func warnUnknownNamespaces(ctx context.Context, env *term.Env, tenant api.TenantClient, permissions []*flotillav1.Permission) {
	if !slices.ContainsFunc(permissions, func(p *flotillav1.Permission) bool { return p.GetNamespace() != "" }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	list, err := api.ListNamespaces(ctx, tenant)
	for _, p := range permissions {
		exists := slices.ContainsFunc(list, func(ns *flotillav1.Namespace) bool { return ns.GetName() == p.GetNamespace() })
		if err == nil && p.GetNamespace() != "" && !exists {
			env.Notef("there is no namespace %q; what is allowed there holds once there is one", p.GetNamespace())
		}
	}
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List a tenant's API keys",
	}, func(ctx context.Context, tenant api.TenantClient, out *output.Printer, _ []string) error {
		response, err := tenant.ListAPIKeys(ctx, &flotillav1.ListAPIKeysRequest{})
		if err != nil {
			return err
		}
		header := []string{"ID", "CREATED", "ENDS", "LAST USED", "ALLOWS", "DESCRIPTION"}
		return output.Rows(out, response.GetApiKeys(), header, func(key *flotillav1.APIKey) []string {
			return []string{
				key.GetId(), output.Timestamp(key.GetCreateTime()), output.Timestamp(key.GetExpireTime()), output.Timestamp(key.GetLastUseTime()),
				allowsText(key), term.Quote(key.GetDescription()),
			}
		})
	})
}

// allowsText formats a key's permissions for a table.
func allowsText(key *flotillav1.APIKey) string {
	text := permissionsText(key.GetPermissions())
	permissions, err := tenancy.ParsePermissions(key.GetPermissions())
	if err == nil && key.GetKeepsNamespaces() && permissions.Allow(tenancy.ActionAdmin, "", tenancy.AllKeys()) {
		text += " (but to delete namespaces)"
	}
	return text
}

// permissionsText formats permissions in the syntax of --allow.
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
			text += ":" + term.Quote(p.Prefix)
		}
		all = append(all, text)
	}
	return strings.Join(all, " ")
}

func newRotateCommand(env *term.Env) *cobra.Command {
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
		PreRunE: func(*cobra.Command, []string) (err error) {
			expire, err = cmdline.Expiry(expires)
			return err
		},
	}
	cmd.Flags().DurationVar(&overlap, "overlap", 24*time.Hour, "for how long the old key is still good, up to 30 days")
	cmd.Flags().DurationVar(&expires, "expires", 0, "after how long the new key ends (default: the lifetime of the old one, which may be never)")
	cmd.Flags().BoolVar(&aws, "aws", false, awsUsage)
	return api.TenantCommand(env, cmd, func(ctx context.Context, tenant api.TenantClient, out *output.Printer, args []string) error {
		made, err := tenant.RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: args[0], Overlap: durationpb.New(overlap), ExpireTime: expire, Aws: aws})
		if err != nil {
			return err
		}
		term.Writef(out.Err, "%s ends at %s.\n", args[0], output.Timestamp(made.GetReplaced().GetExpireTime()))
		return printKey(out, made, aws)
	})
}

func newRevokeCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:   "revoke ID",
		Short: "End an API key within two seconds",
	}, func(ctx context.Context, tenant api.TenantClient, out *output.Printer, args []string) error {
		if _, err := tenant.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: args[0]}); err != nil {
			return err
		}
		return out.PrintDone(args[0] + " is revoked")
	})
}

func newTokenCommand(env *term.Env) *cobra.Command {
	token, allow := flotilla.TokenOptions{}, allowFlag{}
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Make a token that ends soon, in the name of the API key",
		Long: `Makes a token for who should not have the API key, such as a page in a browser or
a job. It is sent as a key is, ends after 15 minutes at the latest, and allows
what the key does, or less.`,
		Example: `  $ flotilla key token --ttl 5m --allow read:default:config/
  $ flotilla key token --event-stream --allow watch:default:flags/   # for the URL of an EventSource`,
		PreRunE: func(*cobra.Command, []string) (err error) {
			token.Permissions, err = allow.permissions()
			return err
		},
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	allow.bind(f)
	f.DurationVar(&token.TTL, "ttl", 15*time.Minute, "how long it lasts")
	config.OnCommandLine(f, "ttl")
	f.BoolVar(&token.EventStream, "event-stream", false, "for the URL of a stream of server-sent events, as access_token, and for nothing else")
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, cfg flotilla.Config, _ []string) error {
		made, expires, err := client.Token(ctx, &token)
		if err != nil {
			return err
		}
		warnUnknownNamespaces(ctx, env, api.NewTenantClient(cfg), token.Permissions)
		return out.PrintResult(output.Object{{"token", made}, {"expire_time", expires}}, "%s\n", made)
	})
}

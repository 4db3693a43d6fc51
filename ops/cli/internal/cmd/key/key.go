// Package key implements `flotilla key`, which manages API keys and tokens.
package key

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/cli/internal/allowflag"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
)

// NewCommand returns `flotilla key`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("key", "Create, list, limit, rotate and revoke a tenant's API keys",
		newCreateCommand(env), newGetCommand(env), newListCommand(env), newUpdateCommand(env),
		newRotateCommand(env), newRevokeCommand(env), newTokenCommand(env))
}

func newCreateCommand(env *term.Env) *cobra.Command {
	req := &flotillav1.CreateAPIKeyRequest{}
	var expires time.Duration
	var allow allowflag.Flag
	var limits limitFlags
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create an API key, and print it once",
		Example: `  $ flotilla key create --description 'billing service'
  $ flotilla key create --allow read,watch:default:config/ --expires 720h
  $ flotilla key create --description reports --limit requests_per_second=20
  $ export $(flotilla key create --aws --allow queue-send,queue-receive)
  $ flotilla key create --tenant acme        # as an operator`,
		PreRunE: func(*cobra.Command, []string) (err error) {
			if req.Limits, err = limits.parse(); err != nil {
				return err
			}
			if req.ExpireTime, err = cmdline.Expiry(expires); err == nil {
				req.Permissions, err = allow.Permissions()
			}
			return err
		},
	}
	cmd.Flags().StringVar(&req.Description, "description", "", "description of the key")
	cmd.Flags().DurationVar(&expires, "expires", 0, "time until it expires; 0 means never")
	limits.bind(cmd)
	cmdline.BindAllowFrom(cmd, &req.AllowList)
	allow.Bind(cmd.Flags(), "default: everything")
	cmd.Flags().BoolVar(&req.Aws, "aws", false, awsUsage)
	return api.TenantCommand(env, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, _ []string) error {
		made, err := tenant.CreateAPIKey(ctx, req)
		if err != nil {
			return err
		}
		warnUnknownNamespaces(ctx, out.Env, tenant, req.GetPermissions())
		return printKey(out, made, req.GetAws())
	})
}

const awsUsage = "print an AWS access key for SQS clients, as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"

// keyResponse is a response that contains a new key.
type keyResponse interface {
	proto.Message
	GetApiKey() *flotillav1.APIKey
	GetSecret() string
	GetAws() *flotillav1.AWSPair
}

// printKey prints a new API key or its AWS access key.
func printKey(out *output.Printer, made keyResponse, aws bool) error {
	if !aws {
		return out.PrintSecret(made, made.GetSecret())
	}
	pair := made.GetAws()
	if err := out.PrintSecret(made, "AWS_ACCESS_KEY_ID="+pair.GetAccessKeyId()); err != nil || out.JSON {
		return err
	}
	return out.Println("AWS_SECRET_ACCESS_KEY=" + pair.GetSecretAccessKey())
}

// warnUnknownNamespaces warns about permissions for namespaces that do not exist, which may be typos. It stays silent
// if the caller cannot list namespaces.
func warnUnknownNamespaces(ctx context.Context, env *term.Env, tenant flotillav1connect.TenantServiceClient, permissions []*flotillav1.Permission) {
	if !slices.ContainsFunc(permissions, func(p *flotillav1.Permission) bool { return p.GetNamespace() != "" }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	list, err := api.ListNamespaces(ctx, tenant)
	for _, p := range permissions {
		exists := slices.ContainsFunc(list, func(ns *flotillav1.Namespace) bool { return ns.GetName() == p.GetNamespace() })
		if err == nil && p.GetNamespace() != "" && !exists {
			env.Notef("namespace %q does not exist; its permissions take effect once it is created", p.GetNamespace())
		}
	}
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List a tenant's API keys",
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, _ []string) error {
		response, err := tenant.ListAPIKeys(ctx, &flotillav1.ListAPIKeysRequest{})
		if err != nil {
			return err
		}
		return output.Rows(out, response.GetApiKeys(), keyHeader(), keyRow)
	})
}

func newGetCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:     "get ID",
		Short:   "Show an API key's permissions and last use, but not its secret",
		Example: "  $ flotilla key get kvu2hbl4ykk5xtsq",
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		response, err := tenant.ListAPIKeys(ctx, &flotillav1.ListAPIKeysRequest{})
		if err != nil {
			return err
		}
		i := slices.IndexFunc(response.GetApiKeys(), func(key *flotillav1.APIKey) bool { return key.GetId() == args[0] })
		if i < 0 { // the argument is not repeated, because it may be a whole key with its secret
			return exit.NotFoundf("no API key has this ID: see 'flotilla key list'")
		}
		return output.Row(out, response.GetApiKeys()[i], keyHeader(), keyRow)
	})
}

func keyHeader() []string {
	return []string{"ID", "CREATED", "EXPIRES", "LAST USED", "ALLOWS", "CREATED BY", "DESCRIPTION"}
}

func keyRow(key *flotillav1.APIKey) []string {
	return []string{
		key.GetId(), output.Timestamp(key.GetCreateTime()), output.Timestamp(key.GetExpireTime()), output.Timestamp(key.GetLastUseTime()),
		allowsText(key), creatorText(key), term.Quote(key.GetDescription()),
	}
}

// creatorText names a key's creator, and the person behind it if the creator is another credential.
func creatorText(key *flotillav1.APIKey) string {
	if key.GetPerson() == "" || strings.HasPrefix(key.GetCreatedBy(), "user:") {
		return cmp.Or(key.GetCreatedBy(), "-")
	}
	return key.GetCreatedBy() + " (" + key.GetPerson() + ")"
}

// allowsText formats a key's permissions for a table.
func allowsText(key *flotillav1.APIKey) string {
	text := allowflag.Format(key.GetPermissions())
	permissions, err := tenancy.ParsePermissions(key.GetPermissions())
	if err == nil && key.GetKeepsNamespaces() && permissions.Allow(tenancy.ActionAdmin, "", tenancy.AllKeys()) {
		text += " (except deleting namespaces)"
	}
	switch ranges := key.GetAllowList(); {
	case len(ranges) > 2:
		text += fmt.Sprintf(" from %d ranges", len(ranges))
	case len(ranges) > 0:
		text += " from " + strings.Join(ranges, ",")
	}
	if limits := tenancy.ParseKeyLimits("", key.GetLimits()); limits != nil {
		text += " up to " + limits.String()
	}
	return text
}

func newRotateCommand(env *term.Env) *cobra.Command {
	var overlap, expires time.Duration
	var aws bool
	var expire *timestamppb.Timestamp
	cmd := &cobra.Command{
		Use:   "rotate ID",
		Short: "Rotate an API key, and print the new key once",
		Long: `Creates a key with the permissions and limits of an existing key. Both are valid during --overlap, so that
applications can switch. The old key then expires. The new key has the same lifetime, starting now,
unless --expires is given. To replace an expiring key with a permanent one, use 'key create'.`,
		Example: "  $ flotilla key rotate kvu2hbl4ykk5xtsq --overlap 48h",
		PreRunE: func(*cobra.Command, []string) (err error) {
			expire, err = cmdline.Expiry(expires)
			return err
		},
	}
	cmd.Flags().DurationVar(&overlap, "overlap", 24*time.Hour, "how long the old key stays valid, up to 30 days")
	cmd.Flags().DurationVar(&expires, "expires", 0, "time until the new key expires (default: the old key's lifetime, which may be unlimited)")
	cmd.Flags().BoolVar(&aws, "aws", false, awsUsage)
	return api.TenantCommand(env, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		made, err := tenant.RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: args[0], Overlap: durationpb.New(overlap), ExpireTime: expire, Aws: aws})
		if err != nil {
			return err
		}
		term.Writef(out.Err, "%s expires at %s.\n", args[0], output.Timestamp(made.GetReplaced().GetExpireTime()))
		return printKey(out, made, aws)
	})
}

func newRevokeCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:     "revoke ID",
		Aliases: []string{"delete"},
		Short:   "Revoke an API key; normally takes effect within two seconds",
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		if _, err := tenant.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: args[0]}); err != nil {
			return err
		}
		return out.PrintDone(args[0] + " is revoked")
	})
}

func newTokenCommand(env *term.Env) *cobra.Command {
	token, allow := flotilla.TokenOptions{}, allowflag.Flag{}
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create a short-lived token from the API key",
		Long: `Creates a token for a client that should not have the API key, such as a web page or a job. It is
sent like an API key, expires within 15 minutes, and has the key's permissions or a subset of them.`,
		Example: `  $ flotilla key token --ttl 5m --allow read:default:config/
  $ flotilla key token --event-stream --allow watch:default:flags/   # for the URL of an EventSource`,
		PreRunE: func(*cobra.Command, []string) (err error) {
			token.Permissions, err = allow.Permissions()
			return err
		},
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	allow.Bind(f, "default: everything")
	f.DurationVar(&token.TTL, "ttl", 15*time.Minute, "lifetime of the token")
	config.OnCommandLine(f, "ttl")
	f.BoolVar(&token.EventStream, "event-stream", false, "make the token valid only as access_token in a server-sent events URL")
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, cfg flotilla.Config, _ []string) error {
		made, expires, err := client.Token(ctx, &token)
		if err != nil {
			return err
		}
		if tenant, err := api.NewTenantClient(cfg); err == nil {
			warnUnknownNamespaces(ctx, env, tenant, token.Permissions)
		}
		return out.PrintResult(output.Object{{"token", made}, {"expire_time", expires}}, "%s\n", made)
	})
}

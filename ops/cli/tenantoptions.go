package cli

import (
	"context"
	"errors"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// tenantOptions are the flags of commands that administrate a tenant: its own
// administrators by an API key, or, with --tenant, operators.
type tenantOptions struct {
	client clientOptions
	admin  adminOptions
	output outputFlag
	tenant string
}

func (o *tenantOptions) bind(f *pflag.FlagSet) {
	o.client.bindAccess(f)
	f.StringVar(&o.tenant, "tenant", "", "act as an operator, on this tenant")
	f.StringVar(&o.admin.opsURL, "ops-url", "", "base URL of the operators' port of a node, with --tenant "+opsURLUsual)
	o.admin.bindToken(f)
	o.output.bind(f)
}

// connect makes a client of the tenant's administration, for whom the flags say.
func (o *tenantOptions) connect(cmd *cobra.Command, env *Env) (flotillav1connect.TenantServiceClient, error) {
	if o.tenant != "" {
		o.admin.caFile, o.admin.nodeChoice = o.client.caFile, o.client.nodeChoice
		client, err := o.admin.connect(cmd, env)
		return operatedTenant{admin: client, name: o.tenant}, err
	}
	cfg, err := o.client.config()
	if err != nil {
		return nil, err
	}
	url := cfg.URL
	if len(cfg.URLs) > 0 {
		url = cfg.URLs[0]
	}
	return flotillav1connect.NewTenantServiceClient(
		newPortClient(cfg.TLS, cfg.DialContext), strings.TrimRight(url, "/"), connect.WithInterceptors(bearerCredential(cfg.APIKey)),
	), nil
}

// tenantCommand makes a command that does one thing to a tenant, as its administrator or as an operator.
func tenantCommand(env *Env, opts *tenantOptions, cmd *cobra.Command, do func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, args []string) error) *cobra.Command {
	opts.bind(cmd.Flags())
	return withClient(env, cmd, opts.connect, do)
}

// An operatedTenant is the administration of a tenant by an operator, as far as there are commands for it.
type operatedTenant struct {
	flotillav1connect.TenantServiceClient
	admin adminClient
	name  string
}

func (o operatedTenant) CreateNamespaces(ctx context.Context, req *flotillav1.CreateNamespacesRequest) (*flotillav1.CreateNamespacesResponse, error) {
	answer, err := o.admin.CreateNamespaces(ctx, &adminv1.CreateNamespacesRequest{Tenant: o.name, Names: req.GetNames()})
	return &flotillav1.CreateNamespacesResponse{Namespaces: answer.GetNamespaces()}, err
}

func (o operatedTenant) ListNamespaces(ctx context.Context, req *flotillav1.ListNamespacesRequest) (*flotillav1.ListNamespacesResponse, error) {
	answer, err := o.admin.ListNamespaces(ctx, &adminv1.ListNamespacesRequest{Tenant: o.name, PageToken: req.GetPageToken()})
	return &flotillav1.ListNamespacesResponse{Namespaces: answer.GetNamespaces(), NextPageToken: answer.GetNextPageToken()}, err
}

func (o operatedTenant) DeleteNamespaces(ctx context.Context, req *flotillav1.DeleteNamespacesRequest) (*flotillav1.DeleteNamespacesResponse, error) {
	_, err := o.admin.DeleteNamespaces(ctx, &adminv1.DeleteNamespacesRequest{Tenant: o.name, Names: req.GetNames()})
	return nil, err
}

func (o operatedTenant) CreateAPIKey(ctx context.Context, req *flotillav1.CreateAPIKeyRequest) (*flotillav1.CreateAPIKeyResponse, error) {
	answer, err := o.admin.CreateAPIKey(ctx, &adminv1.CreateAPIKeyRequest{Tenant: o.name, Key: req})
	return &flotillav1.CreateAPIKeyResponse{ApiKey: answer.GetApiKey(), Secret: answer.GetSecret(), Aws: answer.GetAws()}, err
}

func (o operatedTenant) ListAPIKeys(ctx context.Context, _ *flotillav1.ListAPIKeysRequest) (*flotillav1.ListAPIKeysResponse, error) {
	answer, err := o.admin.ListAPIKeys(ctx, &adminv1.ListAPIKeysRequest{Tenant: o.name})
	return &flotillav1.ListAPIKeysResponse{ApiKeys: answer.GetApiKeys()}, err
}

func (o operatedTenant) RotateAPIKey(ctx context.Context, req *flotillav1.RotateAPIKeyRequest) (*flotillav1.RotateAPIKeyResponse, error) {
	answer, err := o.admin.RotateAPIKey(ctx, &adminv1.RotateAPIKeyRequest{Tenant: o.name, Key: req})
	return &flotillav1.RotateAPIKeyResponse{ApiKey: answer.GetApiKey(), Secret: answer.GetSecret(), Aws: answer.GetAws(), Replaced: answer.GetReplaced()}, err
}

func (o operatedTenant) RevokeAPIKey(ctx context.Context, req *flotillav1.RevokeAPIKeyRequest) (*flotillav1.RevokeAPIKeyResponse, error) {
	_, err := o.admin.RevokeAPIKey(ctx, &adminv1.RevokeAPIKeyRequest{Tenant: o.name, Id: req.GetId()})
	return nil, err
}

// answeredError is the error of one part of a call.
func answeredError(e *flotillav1.Error) error {
	return connect.NewError(connect.Code(e.GetCode()), errors.New(e.GetMessage()))
}

// printSecret prints a credential, which is shown only here; with -o json all of the
// answer.
func printSecret(env *Env, asJSON bool, answer proto.Message, secret string) error {
	if asJSON {
		return printJSON(env.Out, answer)
	}
	tell(env.Err, "This is the only time that it is shown:")
	return say(env.Out, secret)
}

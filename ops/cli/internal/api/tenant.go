package api

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// TenantCommand completes cmd as a command that manages a tenant within CallTimeout. It authenticates with an API key,
// or as an operator if --tenant is given.
func TenantCommand(env *term.Env, cmd *cobra.Command, run RunFunc[flotillav1connect.TenantServiceClient]) *cobra.Command {
	return tenantCommand(env, cmd, run, flotillav1connect.NewTenantServiceClient, func(admin endpoint, tenant string) flotillav1connect.TenantServiceClient {
		return operatorTenantClient{admin: clientAt(admin, adminv1connect.NewAdminServiceClient), name: tenant}
	})
}

// OwnTenantCommand is TenantCommand without --tenant, for calls that the admin API does not offer to operators.
func OwnTenantCommand(env *term.Env, cmd *cobra.Command, run RunFunc[flotillav1connect.TenantServiceClient]) *cobra.Command {
	opts := BindClient(env, cmd)
	return withClient(cmd, output.Bind(env, cmd), func() (flotillav1connect.TenantServiceClient, error) {
		at, err := opts.endpoint()
		return clientAt(at, flotillav1connect.NewTenantServiceClient), err
	}, withTimeout(run))
}

func tenantCommand[C any](env *term.Env, cmd *cobra.Command, run RunFunc[C], own constructor[C], asOperator func(admin endpoint, tenant string) C) *cobra.Command {
	client, admin := bindBoth(env, cmd, output.Bind(env, cmd), "with --tenant")
	tenant := cmd.Flags().String("tenant", "", "act on this tenant, using an operator credential")
	cmdline.ConnectionFlags.Add(cmd.Flags(), "tenant")
	return withClient(cmd, admin.Out, func() (none C, _ error) {
		if *tenant == "" {
			at, err := client.endpoint()
			return clientAt(at, own), err
		}
		admin.caFile = client.caFile
		at, err := admin.endpoint()
		if err != nil {
			return none, err
		}
		return asOperator(at, *tenant), nil
	}, withTimeout(run))
}

// bindBoth adds the connection flags of tenants and operators. when says in the help when the ops port is used.
func bindBoth(env *term.Env, cmd *cobra.Command, out *output.Printer, when string) (*ClientOptions, *AdminOptions) {
	f, client := cmd.Flags(), BindClient(env, cmd)
	admin := &AdminOptions{OpsOptions: &OpsOptions{Selector: client.selector, Out: out, flags: f}}
	f.StringVar(&admin.URL, "ops-url", "", when+": comma-separated base URLs of ops ports "+OpsURLDefaultHelp)
	cmdline.ConnectionFlags.Add(f, "ops-url")
	admin.bindToken(f)
	return client, admin
}

// NewTenantClient returns a client for the nodes in cfg.
func NewTenantClient(cfg flotilla.Config) (flotillav1connect.TenantServiceClient, error) {
	at, err := tenantEndpoint(cfg)
	return clientAt(at, flotillav1connect.NewTenantServiceClient), err
}

// An operatorTenantClient implements the TenantServiceClient methods that commands use, through the admin API.
type operatorTenantClient struct {
	flotillav1connect.TenantServiceClient
	admin adminv1connect.AdminServiceClient
	name  string
}

func (o operatorTenantClient) CreateNamespaces(ctx context.Context, req *flotillav1.CreateNamespacesRequest) (*flotillav1.CreateNamespacesResponse, error) {
	response, err := o.admin.CreateNamespaces(ctx, &adminv1.CreateNamespacesRequest{Tenant: o.name, Names: req.GetNames(), DeletionProtection: req.GetDeletionProtection()})
	return &flotillav1.CreateNamespacesResponse{Namespaces: response.GetNamespaces()}, err
}

func (o operatorTenantClient) ListNamespaces(ctx context.Context, req *flotillav1.ListNamespacesRequest) (*flotillav1.ListNamespacesResponse, error) {
	response, err := o.admin.ListNamespaces(ctx, &adminv1.ListNamespacesRequest{Tenant: o.name, PageToken: req.GetPageToken()})
	return &flotillav1.ListNamespacesResponse{Namespaces: response.GetNamespaces(), NextPageToken: response.GetNextPageToken()}, err
}

func (o operatorTenantClient) DeleteNamespaces(ctx context.Context, req *flotillav1.DeleteNamespacesRequest) (*flotillav1.DeleteNamespacesResponse, error) {
	_, err := o.admin.DeleteNamespaces(ctx, &adminv1.DeleteNamespacesRequest{Tenant: o.name, Names: req.GetNames()})
	return nil, err
}

func (o operatorTenantClient) CreateAPIKey(ctx context.Context, req *flotillav1.CreateAPIKeyRequest) (*flotillav1.CreateAPIKeyResponse, error) {
	response, err := o.admin.CreateAPIKey(ctx, &adminv1.CreateAPIKeyRequest{Tenant: o.name, Key: req})
	return &flotillav1.CreateAPIKeyResponse{ApiKey: response.GetApiKey(), Secret: response.GetSecret(), Aws: response.GetAws()}, err
}

func (o operatorTenantClient) ListAPIKeys(ctx context.Context, _ *flotillav1.ListAPIKeysRequest) (*flotillav1.ListAPIKeysResponse, error) {
	response, err := o.admin.ListAPIKeys(ctx, &adminv1.ListAPIKeysRequest{Tenant: o.name})
	return &flotillav1.ListAPIKeysResponse{ApiKeys: response.GetApiKeys()}, err
}

func (o operatorTenantClient) RotateAPIKey(ctx context.Context, req *flotillav1.RotateAPIKeyRequest) (*flotillav1.RotateAPIKeyResponse, error) {
	response, err := o.admin.RotateAPIKey(ctx, &adminv1.RotateAPIKeyRequest{Tenant: o.name, Key: req})
	return &flotillav1.RotateAPIKeyResponse{ApiKey: response.GetApiKey(), Secret: response.GetSecret(), Aws: response.GetAws(), Replaced: response.GetReplaced()}, err
}

func (o operatorTenantClient) RevokeAPIKey(ctx context.Context, req *flotillav1.RevokeAPIKeyRequest) (*flotillav1.RevokeAPIKeyResponse, error) {
	_, err := o.admin.RevokeAPIKey(ctx, &adminv1.RevokeAPIKeyRequest{Tenant: o.name, Id: req.GetId()})
	return nil, err
}

// ListNamespaces returns all namespaces of a tenant.
func ListNamespaces(ctx context.Context, tenant flotillav1connect.TenantServiceClient) ([]*flotillav1.Namespace, error) {
	return AllPages(func(token string) ([]*flotillav1.Namespace, string, error) {
		page, err := tenant.ListNamespaces(ctx, &flotillav1.ListNamespacesRequest{PageToken: token})
		return page.GetNamespaces(), page.GetNextPageToken(), err
	})
}

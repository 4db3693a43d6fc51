package api

import (
	"context"
	"errors"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// SettingsCommand is TenantCommand for a SettingsServiceClient.
func SettingsCommand(env *term.Env, cmd *cobra.Command, run RunFunc[flotillav1connect.SettingsServiceClient]) *cobra.Command {
	return tenantCommand(env, cmd, run, flotillav1connect.NewSettingsServiceClient, func(admin endpoint, tenant string) flotillav1connect.SettingsServiceClient {
		return operatorSettingsClient{admin: clientAt(admin, adminv1connect.NewSettingsAdminServiceClient), name: tenant}
	})
}

// NamedOrOwnCommand completes cmd as a command about the tenant that its argument names, which requires an operator
// credential. Without an argument, it is about the caller's own tenant.
func NamedOrOwnCommand(env *term.Env, cmd *cobra.Command, named RunFunc[AdminClient], own RunFunc[flotillav1connect.SettingsServiceClient]) *cobra.Command {
	client, admin := bindBoth(env, cmd, output.Bind(env, cmd), "with NAME")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			at, err := client.endpoint()
			if err != nil {
				return err
			}
			return withTimeout(own)(cmd.Context(), clientAt(at, flotillav1connect.NewSettingsServiceClient), admin.Out, args)
		}
		admin.caFile = client.caFile
		operator, err := admin.Connect()
		if err != nil {
			return err
		}
		return withTimeout(named)(cmd.Context(), operator, admin.Out, args)
	}
	return cmd
}

// An operatorSettingsClient implements the SettingsServiceClient methods that commands use, through the admin API.
type operatorSettingsClient struct {
	flotillav1connect.SettingsServiceClient
	admin adminv1connect.SettingsAdminServiceClient
	name  string
}

func (o operatorSettingsClient) UpdateTenant(ctx context.Context, req *flotillav1.UpdateTenantRequest) (*flotillav1.UpdateTenantResponse, error) {
	_, err := o.admin.UpdateTenant(ctx, &adminv1.UpdateTenantRequest{Tenant: o.name, DeletionProtection: req.DeletionProtection})
	return nil, err
}

func (o operatorSettingsClient) UpdateNamespace(ctx context.Context, req *flotillav1.UpdateNamespaceRequest) (*flotillav1.UpdateNamespaceResponse, error) {
	response, err := o.admin.UpdateNamespace(ctx, &adminv1.UpdateNamespaceRequest{Tenant: o.name, Namespace: req})
	return &flotillav1.UpdateNamespaceResponse{Namespace: response.GetNamespace()}, err
}

func (o operatorSettingsClient) UpdateAPIKey(ctx context.Context, req *flotillav1.UpdateAPIKeyRequest) (*flotillav1.UpdateAPIKeyResponse, error) {
	response, err := o.admin.UpdateAPIKey(ctx, &adminv1.UpdateAPIKeyRequest{Tenant: o.name, Key: req})
	return &flotillav1.UpdateAPIKeyResponse{ApiKey: response.GetApiKey()}, err
}

func (o operatorSettingsClient) GetAllowList(ctx context.Context, req *flotillav1.GetAllowListRequest) (*flotillav1.GetAllowListResponse, error) {
	response, err := o.admin.GetAllowList(ctx, &adminv1.GetAllowListRequest{Tenant: o.name, List: req})
	return &flotillav1.GetAllowListResponse{AllowList: response.GetAllowList()}, err
}

func (o operatorSettingsClient) SetAllowList(ctx context.Context, req *flotillav1.SetAllowListRequest) (*flotillav1.SetAllowListResponse, error) {
	response, err := o.admin.SetAllowList(ctx, &adminv1.SetAllowListRequest{Tenant: o.name, List: req})
	return &flotillav1.SetAllowListResponse{AllowList: response.GetAllowList()}, err
}

// RetryConflicts repeats an edit that reads a setting and writes it back, for as long as someone else writes in between.
func RetryConflicts(edit func() error) (err error) {
	const attemptsMax = 20
	for range attemptsMax {
		if err = edit(); ErrorInfo(err).GetReason() != flotillav1.Reason_REASON_VERSION_MISMATCH {
			break
		}
	}
	return err
}

// ErrorInfo returns the details of an error from a generated client, or nil.
func ErrorInfo(err error) *flotillav1.ErrorInfo {
	if failed, ok := errors.AsType[*connect.Error](err); ok {
		for _, detail := range failed.Details() {
			value, _ := detail.Value() // nil for an unknown type
			if info, ok := value.(*flotillav1.ErrorInfo); ok {
				return info
			}
		}
	}
	return nil
}

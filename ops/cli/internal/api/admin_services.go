package api

import (
	"context"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// QuarantineCommand is LongAdminCommand for a QuarantineServiceClient. Each call has its own timeout, so that prompts do not count.
func QuarantineCommand(env *term.Env, cmd *cobra.Command, run RunFunc[adminv1connect.QuarantineServiceClient]) *cobra.Command {
	return adminServiceCommand(env, cmd, adminv1connect.NewQuarantineServiceClient, run)
}

// CertificateCommand is QuarantineCommand for a CertificateServiceClient.
func CertificateCommand(env *term.Env, cmd *cobra.Command, run RunFunc[adminv1connect.CertificateServiceClient]) *cobra.Command {
	return adminServiceCommand(env, cmd, adminv1connect.NewCertificateServiceClient, run)
}

// ClusterBackupCommand is QuarantineCommand for a ClusterBackupServiceClient.
func ClusterBackupCommand(env *term.Env, cmd *cobra.Command, run RunFunc[adminv1connect.ClusterBackupServiceClient]) *cobra.Command {
	return adminServiceCommand(env, cmd, adminv1connect.NewClusterBackupServiceClient, run)
}

// MasterKeyCommand is QuarantineCommand for a MasterKeyServiceClient.
func MasterKeyCommand(env *term.Env, cmd *cobra.Command, run RunFunc[adminv1connect.MasterKeyServiceClient]) *cobra.Command {
	return adminServiceCommand(env, cmd, adminv1connect.NewMasterKeyServiceClient, run)
}

func adminServiceCommand[C any](env *term.Env, cmd *cobra.Command, create constructor[C], run RunFunc[C]) *cobra.Command {
	opts := BindAdmin(env, cmd)
	return withClient(cmd, opts.Out, func() (client C, err error) {
		token, err := opts.Credential()
		if err != nil {
			return client, err
		}
		at, err := adminEndpoint(opts.URL, opts.caFile, token, opts.Out.Dial)
		if err != nil {
			return client, err
		}
		at.options = append(at.options, connect.WithInterceptors(connect.UnaryInterceptorFunc(limitCall)))
		return clientAt(at, create), nil
	}, run)
}

func limitCall(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, CallTimeout)
		defer cancel()
		return next(ctx, req)
	}
}

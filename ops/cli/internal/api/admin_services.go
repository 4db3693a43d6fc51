package api

import (
	"context"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// QuarantineClient manages halted shards and quarantined namespaces.
type QuarantineClient = adminv1connect.QuarantineServiceClient

// CertificateClient lists and revokes certificates.
type CertificateClient = adminv1connect.CertificateServiceClient

// ClusterBackupClient backs up and restores a cluster's records, and resumes its push targets.
type ClusterBackupClient = adminv1connect.ClusterBackupServiceClient

// MasterKeyClient rotates and retires master keys.
type MasterKeyClient = adminv1connect.MasterKeyServiceClient

// QuarantineCommand is LongAdminCommand for a QuarantineClient. Each call has its own timeout, so that prompts do not count.
func QuarantineCommand(env *term.Env, cmd *cobra.Command, run RunFunc[QuarantineClient]) *cobra.Command {
	return adminServiceCommand(env, cmd, adminv1connect.NewQuarantineServiceClient, run)
}

// CertificateCommand is QuarantineCommand for a CertificateClient.
func CertificateCommand(env *term.Env, cmd *cobra.Command, run RunFunc[CertificateClient]) *cobra.Command {
	return adminServiceCommand(env, cmd, adminv1connect.NewCertificateServiceClient, run)
}

// ClusterBackupCommand is QuarantineCommand for a ClusterBackupClient.
func ClusterBackupCommand(env *term.Env, cmd *cobra.Command, run RunFunc[ClusterBackupClient]) *cobra.Command {
	return adminServiceCommand(env, cmd, adminv1connect.NewClusterBackupServiceClient, run)
}

// MasterKeyCommand is QuarantineCommand for a MasterKeyClient.
func MasterKeyCommand(env *term.Env, cmd *cobra.Command, run RunFunc[MasterKeyClient]) *cobra.Command {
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

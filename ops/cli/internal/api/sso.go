package api

import (
	"net/http"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// SSOCommand completes cmd as a command that manages the single sign-on of a tenant, or of the operators.
func SSOCommand(env *term.Env, operators bool, cmd *cobra.Command, run RunFunc[flotillav1connect.SSOServiceClient]) *cobra.Command {
	if operators {
		opts := BindAdmin(env, cmd)
		return withClient(cmd, opts.Out, func() (flotillav1connect.SSOServiceClient, error) {
			at, err := opts.endpoint()
			return clientAt(at, flotillav1connect.NewSSOServiceClient), err
		}, withTimeout(run))
	}
	opts := BindClient(env, cmd)
	return withClient(cmd, output.Bind(env, cmd), func() (flotillav1connect.SSOServiceClient, error) {
		at, err := opts.endpoint()
		return clientAt(at, flotillav1connect.NewSSOServiceClient), err
	}, withTimeout(run))
}

// NewSSOClient returns a client for the nodes in cfg.
func NewSSOClient(cfg flotilla.Config) (flotillav1connect.SSOServiceClient, error) {
	at, err := tenantEndpoint(cfg)
	return clientAt(at, flotillav1connect.NewSSOServiceClient), err
}

// NewFailoverClient returns the first of several comma-separated base URLs, and a client that fails over to the others.
func NewFailoverClient(urls, caFile string, dial term.DialFunc) (first string, client *http.Client, err error) {
	at, err := adminEndpoint(urls, caFile, "", dial)
	if err != nil {
		return "", nil, err
	}
	return at.url, &at.http.http, nil
}

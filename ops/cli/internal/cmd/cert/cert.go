// Package cert implements `flotilla cert`, which creates, renews and revokes TLS certificates.
package cert

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/tls/cert"
	"github.com/flotillakv/flotilla/tenancy"
)

// NewCommand returns `flotilla cert`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("cert", "Create, renew and revoke TLS certificates",
		newCACommand(env), newNodeCommand(env), newClientCommand(env), newRenewCommand(env),
		newListCommand(env), newRevokeCommand(env), newUnrevokeCommand(env))
}

const (
	year             = 365 * 24 * time.Hour
	caValidDefault   = 10 * year
	certValidDefault = year
	hostFlag         = "host"
)

type certOptions struct {
	dir   string
	hosts []string
	valid time.Duration
}

// withAuthority returns a RunE function that loads the CA and then calls run.
func (o *certOptions) withAuthority(run func(*cobra.Command, *cert.Authority, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		authority, err := cert.LoadAuthority(o.dir, time.Now)
		if err != nil {
			return err
		}
		return run(cmd, authority, args)
	}
}

// checkValidity rejects a --valid that outlasts the CA. A new certificate without that flag expires with the CA instead.
func (o *certOptions) checkValidity(env *term.Env, cmd *cobra.Command, authority *cert.Authority) error {
	err := authority.CheckOutlasts(o.valid)
	if err == nil || cmd.Flags().Changed("valid") {
		return err
	}
	env.Note("the certificate expires together with the CA, at", authority.Cert().NotAfter.UTC().Format(time.RFC3339))
	return nil
}

func (o *certOptions) bind(cmd *cobra.Command, valid time.Duration) {
	cmd.Flags().StringVar(&o.dir, "dir", "certs", "directory for the CA and the certificates that it signs")
	cmd.Flags().DurationVar(&o.valid, "valid", valid, "validity period")
}

func newCACommand(env *term.Env) *cobra.Command {
	opts := &certOptions{}
	cmd := &cobra.Command{
		Use:   "ca",
		Short: "Create a certificate authority (CA)",
		Long: `Creates a CA that signs node and client certificates. Do not copy its private key to nodes or
clients: anyone who has the key can impersonate both.`,
		Example: "  $ flotilla cert ca",
		RunE: func(*cobra.Command, []string) error {
			return printFiles(env)(cert.NewAuthority(opts.dir, opts.valid, time.Now))
		},
	}
	opts.bind(cmd, caValidDefault)
	return cmd
}

func newNodeCommand(env *term.Env) *cobra.Command {
	opts := &certOptions{}
	var renew bool
	cmd := &cobra.Command{
		Use:   "node NAME",
		Short: "Create a node certificate",
		Long: `Creates the certificate that a node presents to clients and other nodes. It is valid for --host.

To renew a certificate, use --renew and copy it to the node again. The node reloads it without a
restart.`,
		Example: "  $ flotilla cert node n1 --host n1.example.com,10.0.0.1\n  $ flotilla cert node n1 --renew",
		RunE: opts.withAuthority(func(cmd *cobra.Command, authority *cert.Authority, args []string) error {
			if !renew {
				if err := opts.checkValidity(env, cmd, authority); err != nil {
					return err
				}
				return printFiles(env)(authority.Node(args[0], opts.hosts, opts.valid))
			}
			if !cmd.Flags().Changed(hostFlag) {
				opts.hosts = nil // keep the existing hosts
			}
			return printFiles(env)(authority.RenewNode(args[0], opts.hosts, opts.valid))
		}),
	}
	opts.bind(cmd, certValidDefault)
	cmd.Flags().StringSliceVar(&opts.hosts, hostFlag, []string{"localhost", "127.0.0.1", "::1"}, "comma-separated DNS names and IP addresses")
	cmd.Flags().BoolVar(&renew, "renew", false, "replace the existing certificate, keeping its key and, unless --host is given, its hosts")
	return cmd
}

func newRenewCommand(env *term.Env) *cobra.Command {
	opts := &certOptions{}
	cmd := &cobra.Command{
		Use:   "renew",
		Short: "Renew the certificates of all nodes",
		Long: `Renews every node certificate in the directory with the same key and hosts, and prints the file
names. Copy each file to its node, which reloads it without a restart. The command fails if the CA
would expire before the new certificates.`,
		Example: "  $ flotilla cert renew\n  $ flotilla cert renew --dir certs --valid 90d",
		RunE: opts.withAuthority(func(_ *cobra.Command, authority *cert.Authority, _ []string) error {
			return runRenew(env, opts, authority)
		}),
	}
	opts.bind(cmd, certValidDefault)
	return cmd
}

func runRenew(env *term.Env, opts *certOptions, authority *cert.Authority) error {
	names, err := cert.NodesIn(opts.dir)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return fmt.Errorf("no node certificates found in %s: use a different --dir, or create one with 'flotilla cert node'", opts.dir)
	}
	if err := authority.CheckOutlasts(opts.valid); err != nil {
		return fmt.Errorf("nothing was renewed: %w", err)
	}
	var errs []error
	for _, name := range names { // continue after a failure, so that the others do not expire
		files, err := authority.RenewNode(name, nil, opts.valid)
		if err == nil {
			err = env.Println(files.Cert)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func newClientCommand(env *term.Env) *cobra.Command {
	opts := &certOptions{}
	var tenant, namespace string
	cmd := &cobra.Command{
		Use:   "client KEY-ID",
		Short: "Create a client certificate",
		Long: `Creates a certificate that authenticates a client of the API or the etcd v3 API as an API key,
without sending the key. Revoking the key invalidates the certificate. With --tenant, it is valid
only for that tenant's key, and --namespace selects the namespace for etcd clients.

KEY-ID can also be an etcd user name, or a common name that --etcd-operators maps to an operator.`,
		Example: "  $ flotilla key list\n  $ flotilla cert client 4tqx3rcixptkeotw\n  $ flotilla cert client 4tqx3rcixptkeotw --tenant acme --namespace staging",
		RunE: opts.withAuthority(func(cmd *cobra.Command, authority *cert.Authority, args []string) error {
			user := ""
			if tenant != "" {
				user = tenant + "/" + namespace + "/" + args[0]
				if _, err := intercept.ParseUser(user); err != nil {
					return exit.Usagef("invalid tenant, namespace or API key ID in %q", user)
				}
			} else if cmd.Flags().Changed("namespace") {
				return exit.Usagef("--namespace requires --tenant")
			}
			if err := opts.checkValidity(env, cmd, authority); err != nil {
				return err
			}
			return printFiles(env)(authority.Client(args[0], user, opts.valid))
		}),
	}
	opts.bind(cmd, certValidDefault)
	cmd.Flags().StringVar(&tenant, "tenant", "", "tenant that owns the key")
	cmd.Flags().StringVarP(&namespace, "namespace", "n", tenancy.DefaultNamespace, "namespace to use for etcd requests")
	return cmd
}

// printFiles prints the files that were written.
func printFiles(env *term.Env) func(cert.Files, error) error {
	return func(files cert.Files, err error) error {
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%w: existing files are not overwritten; use a different name or --dir, renew a node certificate with --renew, or move the file", err)
		}
		if err != nil {
			return err
		}
		return env.Printf("%s\n%s\n", files.Cert, files.Key)
	}
}

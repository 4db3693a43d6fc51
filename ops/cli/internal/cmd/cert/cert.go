// Package cert implements `flotilla cert`, which creates and renews TLS certificates.
package cert

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/ops/cert"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/tenancy"
)

// NewCommand returns `flotilla cert`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("cert", "Make certificates for TLS",
		newCACommand(env), newNodeCommand(env), newClientCommand(env), newRenewCommand(env))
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

func (o *certOptions) bind(cmd *cobra.Command, valid time.Duration) {
	cmd.Flags().StringVar(&o.dir, "dir", "certs", "directory of the authority and of what it vouches for")
	cmd.Flags().DurationVar(&o.valid, "valid", valid, "how long it is good for")
}

func newCACommand(env *term.Env) *cobra.Command {
	opts := &certOptions{}
	cmd := &cobra.Command{
		Use:   "ca",
		Short: "Make an authority of your own",
		Long: `Makes the authority that vouches for the certificates of nodes and clients.
Keep its key away from both: who has it can pass for either.`,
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
		Short: "Make a node's certificate",
		Long: `Makes the certificate that a node shows to its clients and to other nodes, good
for the hosts that it is reached under.

A certificate that was copied to its node is renewed with --renew, and copied
there again: the node takes it up without a restart.`,
		Example: "  $ flotilla cert node n1 --host n1.example.com,10.0.0.1\n  $ flotilla cert node n1 --renew",
		RunE: opts.withAuthority(func(cmd *cobra.Command, authority *cert.Authority, args []string) error {
			if !renew {
				return printFiles(env)(authority.Node(args[0], opts.hosts, opts.valid))
			}
			if !cmd.Flags().Changed(hostFlag) {
				opts.hosts = nil // keep the existing hosts
			}
			return printFiles(env)(authority.RenewNode(args[0], opts.hosts, opts.valid))
		}),
	}
	opts.bind(cmd, certValidDefault)
	cmd.Flags().StringSliceVar(&opts.hosts, hostFlag, []string{"localhost", "127.0.0.1", "::1"}, "DNS names and IP addresses, by comma")
	cmd.Flags().BoolVar(&renew, "renew", false, "replace the certificate that there is, for the same key and, without --host, the same hosts")
	return cmd
}

func newRenewCommand(env *term.Env) *cobra.Command {
	opts := &certOptions{}
	cmd := &cobra.Command{
		Use:   "renew",
		Short: "Renew the certificates of all nodes",
		Long: `Replaces the certificate of each node in the directory with a new one for the
same key and hosts, and prints their files. Copy each to its node, which takes
it up without a restart.`,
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
		return fmt.Errorf("%s has no certificate of a node: name another --dir, or make one with 'flotilla cert node'", opts.dir)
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
		Short: "Make a client's certificate",
		Long: `Makes a certificate by which a client of the API or the etcd v3 API acts under an
API key, without showing the key. It ends with the key: revoke it, and the
certificate is good for nothing. With --tenant it is good for that tenant's key
alone; the namespace is the one that is the client's etcd.

In place of a key's id it also takes the name of a user of the etcd v3 API, or a
common name that --etcd-operators gives to an operator.`,
		Example: "  $ flotilla key list\n  $ flotilla cert client 4tqx3rcixptkeotw\n  $ flotilla cert client 4tqx3rcixptkeotw --tenant acme --namespace staging",
		RunE: opts.withAuthority(func(cmd *cobra.Command, authority *cert.Authority, args []string) error {
			user := ""
			if tenant != "" {
				user = tenant + "/" + namespace + "/" + args[0]
				if _, err := intercept.ParseUser(user); err != nil {
					return exit.Usagef("%q is no tenant, namespace and API key id", user)
				}
			} else if cmd.Flags().Changed("namespace") {
				return exit.Usagef("--namespace needs --tenant")
			}
			return printFiles(env)(authority.Client(args[0], user, opts.valid))
		}),
	}
	opts.bind(cmd, certValidDefault)
	cmd.Flags().StringVar(&tenant, "tenant", "", "the key's tenant")
	cmd.Flags().StringVarP(&namespace, "namespace", "n", tenancy.DefaultNamespace, "the namespace that is the client's etcd")
	return cmd
}

// printFiles prints the files that were written.
func printFiles(env *term.Env) func(cert.Files, error) error {
	return func(files cert.Files, err error) error {
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%w: nothing is overwritten; take another name or --dir, renew a node's with --renew, or move it away", err)
		}
		if err != nil {
			return err
		}
		return env.Printf("%s\n%s\n", files.Cert, files.Key)
	}
}

// Package etcd implements `flotilla etcd`, which migrates data from and to etcd.
package etcd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/backup"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/mirror"
	"github.com/flotillakv/flotilla/ops/data/etcdfile"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla etcd`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("etcd", "Migrate between etcd and a namespace", newRestoreCommand(env), newMirrorCommand(env), newCompareCommand(env))
}

type restoreOptions struct {
	env               *term.Env
	tenant, namespace string
	skipHashCheck     bool
	admin             *api.AdminOptions
}

func newRestoreCommand(env *term.Env) *cobra.Command {
	o := &restoreOptions{env: env}
	cmd := &cobra.Command{
		Use:   "restore FILE TENANT/NAMESPACE",
		Short: "Restore an etcd snapshot to a namespace (operators only)",
		Long: `Restores all keys from etcd 3.4 or later, with their revisions, leases and history. FILE is the
output of 'etcdctl snapshot save'. The namespace must be empty or not exist, and becomes visible
only when the restore is complete.

A copy of a member's database (member/snap/db) is rejected, because the latest writes may exist only
in etcd's log. --skip-hash-check accepts it if no other problem is detected. Use this only if etcd
was stopped cleanly, not killed, before the file was copied.

Leases restart with their full TTL. Revisions continue above any that etcd could have issued since.
Users and roles are not imported.`,
		Example: "  $ etcdctl snapshot save etcd.db\n  $ flotilla etcd restore etcd.db acme/live",
		PreRunE: cmdline.NamespaceArg(1, &o.tenant, &o.namespace),
	}
	o.admin = api.BindAdmin(env, cmd)
	cmd.Flags().BoolVar(&o.skipHashCheck, "skip-hash-check", false, "accept a database without a checksum, such as a member's; writes that exist only in its log are lost")
	return cmdline.Command(cmd, o.run)
}

func (o *restoreOptions) run(ctx context.Context, args []string) error {
	file, err := etcdfile.Open(args[0])
	if errors.Is(err, fs.ErrNotExist) {
		return exit.Usage(err)
	}
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // nothing was written
	if err := file.CheckSnapshot(); err != nil && !o.skipHashCheck {
		return fmt.Errorf("%w. Or use --skip-hash-check if etcd was stopped cleanly, not killed, before the file was copied", err)
	}
	client, err := o.admin.Connect()
	if err != nil {
		return err
	}
	carrier := backup.NewTransfer(o.env, client, 0)
	file.Progress = carrier.Progress
	var found etcdfile.Found
	revision, err := carrier.Import(ctx, o.tenant, o.namespace, func(add func([]byte) error) (state []byte, err error) {
		found, state, err = file.Rows(time.Now(), add)
		return state, err
	})
	if err != nil {
		return err
	}
	if found.Users {
		o.env.Note("users and roles were not imported: use API keys for access control (see 'flotilla key create')")
	}
	if found.Loose > 0 {
		o.env.Notef("%d keys had a lease that no longer exists: as in etcd, they remain until they are deleted", found.Loose)
	}
	return o.admin.Out.PrintResult(output.Object{
		{"tenant", o.tenant}, {"namespace", o.namespace}, {"keys", found.Keys}, {"leases", found.Leases}, {"etcd_revision", found.Revision}, {"revision", revision},
	}, "%s has the %d keys and %d leases of %s at revision %d, and continues at revision %d\n",
		args[1], found.Keys, found.Leases, args[0], found.Revision, revision)
}

// mirrorOptions holds the flags of `etcd mirror` and `etcd compare`.
type mirrorOptions struct {
	client *api.ClientOptions
	out    *output.Printer
	prefix string
	back   bool
	// overwrite and yes are flags of `etcd mirror` only.
	overwrite bool
	yes       *bool
}

func (o *mirrorOptions) bind(env *term.Env, cmd *cobra.Command) {
	o.client, o.out = api.BindNamespace(env, cmd), output.Bind(env, cmd)
	cmd.Flags().StringVar(&o.prefix, "prefix", "", "include only keys with this prefix")
	cmd.Flags().BoolVar(&o.back, "back", false, "reverse the direction, so that etcd is the destination")
}

// aboutEtcd is the help text for the ETCD argument.
const aboutEtcd = `ETCD is a comma-separated list of member URLs. Credentials come from the etcdctl variables
ETCDCTL_USER, ETCDCTL_PASSWORD, ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY.`

// withMirror connects to both sides, and calls run.
func (o *mirrorOptions) withMirror(ctx context.Context, endpoints string, run func(context.Context, *mirror.Mirror) error) (err error) {
	variable := func(name string) string {
		value, _ := o.out.LookupEnv("ETCDCTL_" + name)
		return value
	}
	cfg := mirror.EtcdConfig{Endpoints: strings.Split(endpoints, ","), Password: variable("PASSWORD")}
	if cfg.User = variable("USER"); cfg.Password == "" {
		cfg.User, cfg.Password, _ = strings.Cut(cfg.User, ":")
	}
	if cfg.TLS, err = etcdTLS(variable("CACERT"), variable("CERT"), variable("KEY")); err != nil {
		return exit.Usage(err)
	}
	etcd, err := mirror.NewEtcd(cfg)
	if err != nil {
		return exit.Usage(err)
	}
	defer func() { _ = etcd.Close() }() // all writes have finished by then
	return o.client.WithNamespace(func(ns *flotilla.Namespace) error {
		m := &mirror.Mirror{From: etcd, To: mirror.Namespace{Namespace: ns}, Prefix: o.prefix, Compared: compareProgress(o.out.Env)}
		if o.back {
			m.From, m.To = m.To, m.From
		}
		return run(ctx, m)
	})
}

// An etcdError removes the gRPC prefix from an error, and adds a hint about credentials.
type etcdError struct{ error }

var grpcPrefix = regexp.MustCompile(`rpc error: code = \w+ desc = `)

func (e etcdError) Error() string {
	text := grpcPrefix.ReplaceAllString(e.error.Error(), "")
	if strings.Contains(text, "etcdserver: user name is empty") || strings.Contains(text, "etcdserver: authentication failed") {
		text += ": set ETCDCTL_USER and ETCDCTL_PASSWORD"
	}
	return text
}

func (e etcdError) Unwrap() error { return e.error }

// compareProgress shows the progress of a comparison that takes longer than a second.
func compareProgress(env *term.Env) func(keys uint64) {
	var count *output.Counter
	return func(keys uint64) {
		if keys == 1 {
			count = output.NewCounter(env, "keys compared")
		}
		count.Add(1)
	}
}

// etcdTLS trusts the given CA or the system CAs, and presents a client certificate if one is given.
func etcdTLS(authorityFile, certFile, keyFile string) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12} // required by etcd 3.4
	if authorityFile != "" {
		authority, err := textfile.Read(authorityFile)
		if err != nil {
			return nil, fmt.Errorf("ETCDCTL_CACERT: %w", err)
		}
		if cfg.RootCAs = x509.NewCertPool(); !cfg.RootCAs.AppendCertsFromPEM(authority) {
			return nil, fmt.Errorf("ETCDCTL_CACERT: %s contains no PEM certificate", authorityFile)
		}
	}
	if certFile != "" {
		pair, err := tls.LoadX509KeyPair(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("ETCDCTL_CERT and ETCDCTL_KEY: %w", err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}

// sides describes the source and the destination.
func (o *mirrorOptions) sides() (from, to string) {
	from, to = "the etcd", "namespace "+o.client.Namespace
	if o.back {
		return to, from
	}
	return from, to
}

func newMirrorCommand(env *term.Env) *cobra.Command {
	o := &mirrorOptions{}
	cmd := &cobra.Command{
		Use:   "mirror ETCD",
		Short: "Replicate a live etcd cluster to a namespace",
		Long: `Copies all keys and their leases from etcd to a namespace, and replicates changes until Ctrl-C. It
then copies the remaining changes, and reports whether both sides match. It resumes after a failure
of either side, and can be restarted at any time.

Nothing else may write to the destination while it runs. With --back, the destination is etcd.

` + aboutEtcd,
		Example: "  $ flotilla etcd mirror http://10.0.0.5:2379 --namespace live",
	}
	o.yes = cmdline.BindYes(cmd)
	o.bind(env, cmd)
	cmd.Flags().BoolVar(&o.overwrite, "overwrite", false, "overwrite and delete existing keys in the destination, such as those from an earlier run")
	return cmdline.Command(cmd, func(ctx context.Context, args []string) error {
		if from, to := o.sides(); o.overwrite {
			if err := env.ConfirmDelete(ctx, *o.yes, fmt.Sprintf("the keys and values of %s that differ from %s", to, from)); err != nil {
				return err
			}
		}
		return o.withMirror(ctx, args[0], o.runMirror)
	})
}

func (o *mirrorOptions) runMirror(ctx context.Context, m *mirror.Mirror) error {
	env := o.out.Env
	from, to := o.sides()
	reported := ""
	m.Overwrite = o.overwrite
	m.Trouble = func(err error) {
		if text := exit.Describe(etcdError{err}); text != reported {
			reported = text
			env.Note("mirroring interrupted, retrying:", text)
		}
	}
	m.Follows = func(revision uint64) {
		reported = ""
		env.Notef("%s matches %s at revision %d, and follows it until Ctrl-C", to, from, revision)
	}
	ending := context.AfterFunc(ctx, func() {
		env.Note("copying the remaining changes and comparing both sides; press Ctrl-C again to exit immediately")
	})
	defer ending()
	last, err := m.Run(ctx)
	if _, full := errors.AsType[*mirror.FullError](err); full {
		return exit.Usagef("%w: to allow this, add --overwrite", err)
	}
	if err != nil {
		return etcdError{err}
	}
	return o.printComparison(last)
}

func newCompareCommand(env *term.Env) *cobra.Command {
	o := &mirrorOptions{}
	cmd := &cobra.Command{
		Use:   "compare ETCD",
		Short: "Compare a namespace with an etcd cluster",
		Long: `Compares all keys, values and leases, and lists the differences. Both sides can be in use or being
mirrored, because differing keys are rechecked for a few seconds. Exits with 1 if any keys differ.

` + aboutEtcd,
		Example: "  $ flotilla etcd compare http://10.0.0.5:2379 --namespace live",
	}
	o.bind(env, cmd)
	return cmdline.Command(cmd, func(ctx context.Context, args []string) error { return o.withMirror(ctx, args[0], o.runCompare) })
}

func (o *mirrorOptions) runCompare(ctx context.Context, m *mirror.Mirror) error {
	found, err := m.Compare(ctx)
	if err != nil {
		return etcdError{err}
	}
	return o.printComparison(found)
}

// differenceJSON is the JSON output for a key that differs.
type differenceJSON struct {
	Key string `json:"key"`
	Why string `json:"why"`
}

// printComparison prints the differences, and returns an error if there are any.
func (o *mirrorOptions) printComparison(c mirror.Comparison) error {
	from, to := o.sides()
	differences := make([]differenceJSON, 0, len(c.Different))
	for _, d := range c.Different {
		why := "the values differ"
		switch {
		case d.Has == nil:
			why = "only in " + from
		case d.Want == nil:
			why = "only in " + to
		case string(d.Want.Value) == string(d.Has.Value):
			why = "the leases differ"
		}
		differences = append(differences, differenceJSON{Key: d.Key(), Why: why})
	}
	var err error
	switch {
	case o.out.JSON:
		err = o.out.PrintJSON(output.Object{{"same", len(differences) == 0}, {"revision", c.Revision}, {"keys", c.Keys}, {"different", differences}})
	case len(differences) == 0:
		err = o.out.Printf("both sides are the same: %d keys, at revision %d of %s\n", c.Keys, c.Revision, from)
	default:
		for _, d := range differences {
			term.Writef(o.out.Out, "%s: %s\n", term.Quote(d.Key), d.Why)
		}
	}
	if err != nil || len(differences) == 0 {
		return err
	}
	more := ""
	if c.More {
		more = " or more"
	}
	return fmt.Errorf("%d%s keys differ", len(differences), more)
}

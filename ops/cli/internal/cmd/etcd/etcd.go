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

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/backup"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/etcdfile"
	"github.com/flotillakv/flotilla/ops/mirror"
	"github.com/flotillakv/flotilla/ops/textfile"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla etcd`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("etcd", "Move from an etcd to a namespace, and back", newRestoreCommand(env), newMirrorCommand(env), newCompareCommand(env))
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
		Short: "Make a namespace from a snapshot of an etcd, as an operator",
		Long: `Makes a namespace that has all keys of an etcd, with their revisions, leases and history. FILE is what 'etcdctl snapshot save'
has written, of etcd 3.4 or later. There must be no namespace of the name, or an empty one. It is there once all is restored, and nobody sees
a part of it.

A copy of a member's database, member/snap/db, is refused: the newest writes may be in the etcd's log alone. With --skip-hash-check it is taken
if nothing else is seen to be missing. Use that only for an etcd that was stopped, not killed, before the file was copied.

Leases have their whole TTL again. Revisions go on above all that the etcd can have given out since. Users and roles do not come along.`,
		Example: "  $ etcdctl snapshot save etcd.db\n  $ flotilla etcd restore etcd.db acme/live",
		PreRunE: cmdline.NamespaceArg(1, &o.tenant, &o.namespace),
	}
	o.admin = api.BindAdmin(env, cmd)
	cmd.Flags().BoolVar(&o.skipHashCheck, "skip-hash-check", false, "also take a database without a checksum, such as a member's: writes that only its log has are lost")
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
		return fmt.Errorf("%w. Or give --skip-hash-check if the etcd was stopped, not killed, before the file was copied", err)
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
		o.env.Note("users and roles stay behind: who may do what is said by API keys, see 'flotilla key create'")
	}
	if found.Loose > 0 {
		o.env.Notef("%d keys had a lease that has ended: they stay until they are deleted, as in etcd", found.Loose)
	}
	return o.admin.Out.PrintResult(output.Object{
		{"tenant", o.tenant}, {"namespace", o.namespace}, {"keys", found.Keys}, {"leases", found.Leases}, {"etcd_revision", found.Revision}, {"revision", revision},
	}, "%s has the %d keys and %d leases of %s at revision %d, and goes on at revision %d\n",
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
	cmd.Flags().StringVar(&o.prefix, "prefix", "", "only keys that begin with this")
	cmd.Flags().BoolVar(&o.back, "back", false, "the other way: the etcd is the one that follows")
}

// aboutEtcd is the help text for the ETCD argument.
const aboutEtcd = `ETCD is the URL of a member, or those of several, by comma. Its user and certificates are those of etcdctl: ETCDCTL_USER, ETCDCTL_PASSWORD,
ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY.`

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
			return nil, fmt.Errorf("ETCDCTL_CACERT: %s holds no certificate in PEM", authorityFile)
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
		Short: "Have a namespace follow an etcd while that is used",
		Long: `Brings all keys of an etcd to a namespace, with their leases, and then each change, until Ctrl-C. Then it takes over what is left,
compares both sides, and says whether they are the same. It goes on after a failure of either side, and can be started again at any time.

While it runs nobody else may write to the side that follows. With --back that is the etcd.

` + aboutEtcd,
		Example: "  $ flotilla etcd mirror http://10.0.0.5:2379 --namespace live",
	}
	o.yes = cmdline.BindYes(cmd)
	o.bind(env, cmd)
	cmd.Flags().BoolVar(&o.overwrite, "overwrite", false, "change and delete keys that the side that follows has already, as after an earlier mirror")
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
			env.Note("the mirror is held up, and tries again:", text)
		}
	}
	m.Follows = func(revision uint64) {
		reported = ""
		env.Notef("%s is as %s at revision %d, and follows it until Ctrl-C", to, from, revision)
	}
	ending := context.AfterFunc(ctx, func() {
		env.Note("taking over what is left, and comparing both sides; Ctrl-C again ends it at once")
	})
	defer ending()
	last, err := m.Run(ctx)
	if _, full := errors.AsType[*mirror.FullError](err); full {
		return exit.Usagef("%w: if it may, add --overwrite", err)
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
		Short: "Say whether a namespace has the keys of an etcd",
		Long: `Compares all keys with their values and leases, and names those that differ. Both sides may be used meanwhile, and one may follow the
other: a key that differs is looked at again for some seconds. The exit status is 1 if there are any.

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
		more = " and more"
	}
	return fmt.Errorf("%d%s keys differ", len(differences), more)
}

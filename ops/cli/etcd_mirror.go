package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/mirror"
	"github.com/flotillakv/flotilla/ops/textfile"
)

// mirrorOptions are those of commands that look at an etcd and a namespace.
type mirrorOptions struct {
	client clientOptions
	output outputFlag
	prefix string
	back   bool
}

func (o *mirrorOptions) bind(cmd *cobra.Command) {
	o.client.bind(cmd.Flags())
	o.output.bind(cmd.Flags())
	cmd.Flags().StringVar(&o.prefix, "prefix", "", "only keys that begin with this")
	cmd.Flags().BoolVar(&o.back, "back", false, "the other way: the etcd is the one that follows")
}

// aboutEtcd says how ETCD is reached.
const aboutEtcd = `ETCD is the URL of a member, or those of several, by comma. Its user and certificates are those of etcdctl: ETCDCTL_USER, ETCDCTL_PASSWORD,
ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY.`

// connect makes a mirror of both sides.
func (o *mirrorOptions) connect(env *Env, endpoints string) (m *mirror.Mirror, end func(), err error) {
	variable := func(name string) string {
		value, _ := env.LookupEnv("ETCDCTL_" + name)
		return value
	}
	cfg := mirror.EtcdConfig{Endpoints: strings.Split(endpoints, ","), Password: variable("PASSWORD")}
	if cfg.User = variable("USER"); cfg.Password == "" {
		cfg.User, cfg.Password, _ = strings.Cut(cfg.User, ":")
	}
	if cfg.TLS, err = etcdTLS(variable("CACERT"), variable("CERT"), variable("KEY")); err != nil {
		return nil, nil, usageError{err}
	}
	etcd, err := mirror.NewEtcd(cfg)
	if err != nil {
		return nil, nil, usageError{err}
	}
	client, err := o.client.connect()
	if err != nil {
		_ = etcd.Close() // it has not connected
		return nil, nil, err
	}
	m = &mirror.Mirror{From: etcd, To: mirror.Namespace{Namespace: client.Namespace(o.client.namespace)}, Prefix: o.prefix, Compared: tellCompared(env)}
	if o.back {
		m.From, m.To = m.To, m.From
	}
	return m, func() { _, _ = etcd.Close(), client.Close() }, nil
}

// An etcdError is what is in the way of a mirror, without the words of gRPC.
type etcdError struct{ error }

var grpcWords = regexp.MustCompile(`rpc error: code = \w+ desc = `)

func (e etcdError) Error() string {
	text := grpcWords.ReplaceAllString(e.error.Error(), "")
	if strings.Contains(text, "etcdserver: user name is empty") || strings.Contains(text, "etcdserver: authentication failed") {
		text += ": set ETCDCTL_USER and ETCDCTL_PASSWORD"
	}
	return text
}

func (e etcdError) Unwrap() error { return e.error }

// tellCompared tells how far a comparison is that takes longer than a second.
func tellCompared(env *Env) func(keys uint64) {
	var count *counter
	return func(keys uint64) {
		if keys == 1 {
			count = newCounter(env, "keys compared")
		}
		count.add(1)
	}
}

// etcdTLS trusts the authority of a file, or this machine's, and shows a certificate if there is one.
func etcdTLS(authorityFile, certFile, keyFile string) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12} // as etcd 3.4 has it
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

// sides are what people call the side that is followed, and the other one.
func (o *mirrorOptions) sides() (from, to string) {
	from, to = "the etcd", "namespace "+o.client.namespace
	if o.back {
		return to, from
	}
	return from, to
}

func newEtcdMirrorCommand(env *Env) *cobra.Command {
	opts, overwrite := &mirrorOptions{}, false
	cmd := &cobra.Command{
		Use:   "mirror ETCD",
		Short: "Have a namespace follow an etcd while that is used",
		Long: `Brings all keys of an etcd to a namespace, with their leases, and then each change, until Ctrl-C. Then it takes over what is left,
compares both sides, and says whether they are the same. It goes on after a failure of either side, and can be started again at any time.

While it runs nobody else may write to the side that follows. With --back that is the etcd.

` + aboutEtcd,
		Example: "  $ flotilla etcd mirror http://10.0.0.5:2379 --namespace live",
		Args:    args(cobra.ExactArgs(1)),
	}
	yes := bindYes(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		from, to := opts.sides()
		if overwrite {
			if err := sure(cmd.Context(), env, *yes, fmt.Sprintf("the keys and values of %s that differ from %s", to, from)); err != nil {
				return err
			}
		}
		m, end, err := opts.connect(env, args[0])
		if err != nil {
			return err
		}
		defer end()
		said := ""
		m.Overwrite = overwrite
		m.Trouble = func(err error) {
			if text := describe(etcdError{err}); text != said {
				said = text
				tell(env.Err, "flotilla: the mirror is held up, and tries again:", text)
			}
		}
		m.Follows = func(revision uint64) {
			said = ""
			tellf(env.Err, "flotilla: %s is as %s at revision %d, and follows it until Ctrl-C\n", to, from, revision)
		}
		ending := context.AfterFunc(cmd.Context(), func() {
			tell(env.Err, "flotilla: taking over what is left, and comparing both sides; Ctrl-C again ends it at once")
		})
		defer ending()
		last, err := m.Run(cmd.Context())
		if _, full := errors.AsType[*mirror.FullError](err); full {
			return usageError{fmt.Errorf("%w: if it may, add --overwrite", err)}
		}
		if err != nil {
			return etcdError{err}
		}
		return printComparison(env, opts, last)
	}
	opts.bind(cmd)
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "change and delete keys that the side that follows has already, as after an earlier mirror")
	return cmd
}

func newEtcdCompareCommand(env *Env) *cobra.Command {
	opts := &mirrorOptions{}
	cmd := &cobra.Command{
		Use:   "compare ETCD",
		Short: "Say whether a namespace has the keys of an etcd",
		Long: `Compares all keys with their values and leases, and names those that differ. Both sides may be used meanwhile, and one may follow the
other: a key that differs is looked at again for some seconds. The exit status is 1 if there are any.

` + aboutEtcd,
		Example: "  $ flotilla etcd compare http://10.0.0.5:2379 --namespace live",
		Args:    args(cobra.ExactArgs(1)),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		m, end, err := opts.connect(env, args[0])
		if err != nil {
			return err
		}
		defer end()
		found, err := m.Compare(cmd.Context())
		if err != nil {
			return etcdError{err}
		}
		return printComparison(env, opts, found)
	}
	opts.bind(cmd)
	return cmd
}

// differenceJSON is a key that differs, as -o json prints it.
type differenceJSON struct {
	Key string `json:"key"`
	Why string `json:"why"`
}

// printComparison prints what differs, which is an error.
func printComparison(env *Env, opts *mirrorOptions, c mirror.Comparison) error {
	from, to := opts.sides()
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
	case opts.output.json():
		err = printJSON(env.Out, object{{"same", len(differences) == 0}, {"revision", c.Revision}, {"keys", c.Keys}, {"different", differences}})
	case len(differences) == 0:
		err = sayf(env.Out, "both sides are the same: %d keys, at revision %d of %s\n", c.Keys, c.Revision, from)
	default:
		for _, d := range differences {
			tellf(env.Out, "%s: %s\n", printable([]byte(d.Key)), d.Why)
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

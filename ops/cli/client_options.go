package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/textfile"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// clientOptions are the flags of commands that talk to a node.
type clientOptions struct {
	nodeChoice
	apiURLs                              []string
	apiKey, tokenFile, namespace, caFile string
	flags                                *pflag.FlagSet
	// onStateChange is that of the client; it may be nil.
	onStateChange func(flotilla.State)
}

func (o *clientOptions) bind(f *pflag.FlagSet) {
	o.bindAccess(f)
	f.StringVarP(&o.namespace, "namespace", "n", "default", "namespace")
}

// bindAccess binds the flags of commands that concern no namespace.
func (o *clientOptions) bindAccess(f *pflag.FlagSet) {
	o.flags = f
	o.nodeChoice.bind(f)
	f.StringSliceVar(&o.apiURLs, "api-url", nil, "base URLs of the API of one or more nodes, by comma (default: those of the context in use)")
	f.StringVar(&o.caFile, "ca-file", "", "authority in PEM that the API's certificate is of (default: this machine's)")
	f.StringVar(&o.apiKey, "api-key", "", "API key; better given as "+apiKeyVariable+" or in a file, because others on the machine can see a command line")
	f.StringVar(&o.tokenFile, "api-token-file", "", "file with the API key or a token, in the place of --api-key")
}

// with connects, and calls do with the namespace.
func (o *clientOptions) with(do func(*flotilla.Namespace) error) error {
	client, err := o.connect()
	if err != nil {
		return err
	}
	defer client.Close()
	return do(client.Namespace(o.namespace))
}

// namespaceCommand makes a command that does one thing in a namespace. What can be wrong with its arguments is told by PreRunE,
// before it connects.
func namespaceCommand(cmd *cobra.Command, do func(ctx context.Context, ns *flotilla.Namespace, args []string) error) *cobra.Command {
	opts := &clientOptions{}
	opts.bind(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return opts.with(func(ns *flotilla.Namespace) error { return do(cmd.Context(), ns, args) })
	}
	return cmd
}

// bindPrefix gives a command that lists things the flag --prefix.
func bindPrefix(cmd *cobra.Command, things string) *string {
	prefix := cmd.Flags().String("prefix", "", "only "+things+" whose names begin with this")
	config.OnCommandLine(cmd.Flags(), "prefix")
	return prefix
}

const apiKeyVariable = "FLOTILLA_API_KEY" //nolint:gosec // the name of a variable

// connect makes a client.
func (o *clientOptions) connect() (*flotilla.Client, error) {
	cfg, err := o.config()
	if err != nil {
		return nil, err
	}
	return flotilla.New(cfg)
}

// config is how to reach a node. What is not given comes from the context in use.
func (o *clientOptions) config() (cfg flotilla.Config, err error) {
	if o.typed(o.flags) { // what the environment says is of another node
		if !config.Typed(o.flags, "api-url") {
			o.apiURLs = nil
		}
		if !config.Typed(o.flags, "api-key") {
			o.apiKey = ""
		}
		if !config.Typed(o.flags, "api-token-file") {
			o.tokenFile = ""
		}
	}
	cfg = flotilla.Config{URLs: o.apiURLs, APIKey: strings.TrimSpace(o.apiKey), OnStateChange: o.onStateChange, DialContext: o.context.dial}
	if o.tokenFile != "" {
		text, err := textfile.Read(o.tokenFile)
		if err != nil {
			return cfg, usageError{fmt.Errorf("--api-token-file: %w", err)}
		}
		if cfg.APIKey = strings.TrimSpace(string(text)); cfg.APIKey == "" {
			return cfg, usageError{fmt.Errorf("--api-token-file: %s is empty", o.tokenFile)}
		}
	}
	if len(cfg.URLs) == 0 || cfg.APIKey == "" {
		isOf := func(node target) bool {
			return !slices.ContainsFunc(cfg.URLs, func(url string) bool { return !slices.Contains(node.apiURLs(), url) })
		}
		to, err := o.find()
		if err == nil && isOf(to) {
			to, err = o.reach()
		}
		if err != nil {
			return cfg, usageError{err}
		}
		if len(cfg.URLs) == 0 {
			o.tellOf(to)
			cfg.URLs, o.caFile = to.apiURLs(), cmp.Or(o.caFile, to.caFile)
			if to.named && to.APIKey != "" && !config.Typed(o.flags, "api-key") && !config.Typed(o.flags, "api-token-file") {
				cfg.APIKey = "" // the environment's is of another node
			}
		}
		// A node's key is sent to that node alone.
		if cfg.APIKey == "" && isOf(to) {
			cfg.APIKey = to.APIKey
		}
		if to.Namespace != "" && !o.flags.Changed("namespace") {
			o.namespace = to.Namespace
		}
	}
	if cfg.TLS, err = tlsOf(o.caFile); err != nil {
		return cfg, err
	}
	if cfg.APIKey == "" {
		return cfg, usageError{errors.New("no API key: set " + apiKeyVariable + ", or give --api-token-file")}
	}
	return cfg, nil
}

// tlsOf trusts the authority of a file alone; nil is this machine's.
func tlsOf(caFile string) (*tls.Config, error) {
	if caFile == "" {
		return nil, nil //nolint:nilnil // the default
	}
	authority, err := textfile.Read(caFile)
	if err != nil {
		return nil, usageError{fmt.Errorf("--ca-file: %w", err)}
	}
	cfg := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13}
	if !cfg.RootCAs.AppendCertsFromPEM(authority) {
		return nil, usageError{fmt.Errorf("--ca-file: %s holds no certificate in PEM", caFile)}
	}
	return cfg, nil
}

package api

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// ClientOptions holds the flags of commands that use an API key.
type ClientOptions struct {
	// Namespace is the selected namespace. Config may replace it with the context's default.
	Namespace string
	// HideProcess and ProcessName are passed to the client.
	HideProcess bool
	ProcessName string

	env                       *term.Env
	flags                     *pflag.FlagSet
	selector                  *target.Selector
	apiURLs                   []string
	apiKey, tokenFile, caFile string
	// onStateChange is passed to the client, and may be nil.
	onStateChange func(flotilla.State)
}

// BindNamespace is BindClient with an additional --namespace flag.
func BindNamespace(env *term.Env, cmd *cobra.Command) *ClientOptions {
	o := BindClient(env, cmd)
	cmd.Flags().StringVarP(&o.Namespace, "namespace", "n", "default", "namespace")
	cmdline.ConnectionFlags.Add(cmd.Flags(), "namespace")
	return o
}

// BindClient adds the flags that select a node and an API key to cmd.
func BindClient(env *term.Env, cmd *cobra.Command) *ClientOptions {
	f := cmd.Flags()
	o := &ClientOptions{env: env, flags: f, selector: target.Bind(env, cmd)}
	f.StringSliceVar(&o.apiURLs, "api-url", nil, "comma-separated base URLs of the API (default: from the current context)")
	f.StringVar(&o.caFile, "ca-file", "", "PEM file with the CA that signed the server's certificate (default: system CAs)")
	f.StringVar(&o.apiKey, "api-key", "", "API key; prefer "+target.APIKeyVariable+" or a file, because other local users can see command lines")
	f.StringVar(&o.tokenFile, "api-token-file", "", "file with an API key or token, instead of --api-key")
	cmdline.ConnectionFlags.Add(f, "api-url", "ca-file", "api-key", "api-token-file")
	return o
}

// With creates a client, calls do with it and its configuration, and closes it.
func (o *ClientOptions) With(do func(*flotilla.Client, flotilla.Config) error) error {
	cfg, err := o.Config()
	if err != nil {
		return err
	}
	cfg.HideProcess, cfg.ProcessName = o.HideProcess, o.ProcessName
	client, err := flotilla.New(cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	return do(client, cfg)
}

// WithNamespace is like With, but passes the selected namespace.
func (o *ClientOptions) WithNamespace(do func(*flotilla.Namespace) error) error {
	return o.With(func(client *flotilla.Client, _ flotilla.Config) error { return do(client.Namespace(o.Namespace)) })
}

// Config returns the client configuration. Missing settings come from the current context.
func (o *ClientOptions) Config() (cfg flotilla.Config, err error) {
	if o.selector.Explicit() { // the environment refers to a different node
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
	cfg = flotilla.Config{URLs: o.apiURLs, APIKey: strings.TrimSpace(o.apiKey), OnStateChange: o.onStateChange, DialContext: o.env.Dial}
	cfg.Logger = slog.New(slog.NewTextHandler(o.env.Err, nil))
	if o.tokenFile != "" {
		text, err := textfile.Read(o.tokenFile)
		if err != nil {
			return cfg, exit.Usagef("--api-token-file: %w", err)
		}
		if cfg.APIKey = strings.TrimSpace(string(text)); cfg.APIKey == "" {
			return cfg, exit.Usagef("--api-token-file: %s is empty", o.tokenFile)
		}
	}
	if len(cfg.URLs) == 0 || cfg.APIKey == "" {
		isOf := func(node target.Target) bool {
			return !slices.ContainsFunc(cfg.URLs, func(url string) bool { return !slices.Contains(node.URLs(), url) })
		}
		to, err := o.selector.Find()
		if err == nil && isOf(to) {
			to, err = o.selector.FindRunning()
		}
		if err != nil {
			return cfg, exit.Usage(err)
		}
		if len(cfg.URLs) == 0 {
			o.selector.Announce(to)
			cfg.URLs, o.caFile = to.URLs(), cmp.Or(o.caFile, to.CAFile)
			if to.Named && to.APIKey != "" && !config.Typed(o.flags, "api-key") && !config.Typed(o.flags, "api-token-file") {
				cfg.APIKey = "" // the key in the environment belongs to a different node
			}
		}
		// Never send one node's key to another.
		if cfg.APIKey == "" && isOf(to) {
			cfg.APIKey = to.APIKey
		}
		if to.Namespace != "" && !o.flags.Changed("namespace") {
			o.Namespace = to.Namespace
		}
	}
	if cfg.TLS, err = loadCA(o.caFile); err != nil {
		return cfg, err
	}
	if cfg.APIKey == "" {
		return cfg, exit.Usagef("no API key: set " + target.APIKeyVariable + " or use --api-token-file, or sign in with `flotilla login`")
	}
	return cfg, nil
}

// loadCA returns a configuration that trusts only the CA in caFile. Without a file it returns nil, for the system
// CAs.
func loadCA(caFile string) (*tls.Config, error) {
	if caFile == "" {
		return nil, nil //nolint:nilnil // the default
	}
	authority, err := textfile.Read(caFile)
	if err != nil {
		return nil, exit.Usagef("--ca-file: %w", err)
	}
	cfg := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	if !cfg.RootCAs.AppendCertsFromPEM(authority) {
		return nil, exit.Usagef("--ca-file: %s contains no PEM certificate", caFile)
	}
	return cfg, nil
}

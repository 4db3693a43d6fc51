// Package debug implements `flotilla debug`, which collects debug bundles.
package debug

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/bundle"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// NewCommand returns `flotilla debug`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("debug", "Collect diagnostics", newBundleCommand(env))
}

type bundleOptions struct {
	*api.AdminOptions
	profile, timeout time.Duration
}

func newBundleCommand(env *term.Env) *cobra.Command {
	o := &bundleOptions{}
	cmd := &cobra.Command{
		Use:   "bundle [FILE]",
		Short: "Create a support archive that contains no secrets",
		Long: `Writes a .tar.gz with the cluster's placement and each node's version, settings, status, metrics,
recent logs, profiles and certificate dates. Its README.txt lists likely problems and missing data.

With an operator credential, one node collects from all others, even without a quorum. Without one,
the command collects everything from a local node, but only status and metrics from other nodes in
--ops-url. For a node that does not start, --data-dir lists its files. If a node does not respond, or
--timeout passes, the command writes what it has collected and exits with 1.

The archive contains no credentials, private keys, or tenant keys and values. It does contain
addresses and the names of tenants, namespaces and queues.`,
		Example: `  $ flotilla debug bundle
  $ flotilla debug bundle case.tar.gz --ops-url https://n1:7703,https://n2:7703
  $ flotilla debug bundle --data-dir /var/lib/flotilla
  $ flotilla debug bundle - > case.tar.gz`,
		RunE: func(cmd *cobra.Command, args []string) error { return o.run(cmd, env, strings.Join(args, "")) },
	}
	f := cmd.Flags()
	o.AdminOptions = api.BindAdmin(env, cmd)
	f.Lookup("data-dir").Usage = "list the files in this data directory; only its dev node or --ops-url is also queried"
	cmdline.OwnFlags.Add(f, "data-dir")
	f.Lookup("ops-url").Usage = "comma-separated base URLs of ops ports " + api.OpsURLDefaultHelp
	f.DurationVar(&o.profile, "cpu-profile", 5*time.Second, "duration of the CPU profile, up to 20s; 0 disables it")
	f.DurationVar(&o.timeout, "timeout", 2*time.Minute, "stop collecting after this long, and write a partial archive")
	config.OnCommandLine(f, "cpu-profile", "timeout")
	return cmd
}

func (o *bundleOptions) run(cmd *cobra.Command, env *term.Env, path string) error {
	if o.profile < 0 || o.profile > node.ProfileSecondsMax*time.Second || o.timeout <= 0 {
		return exit.Usagef("--cpu-profile must be between 0 and %ds, and --timeout must be positive", node.ProfileSecondsMax)
	}
	b, dir := bundle.New(), o.DataDir
	if info, err := os.Stat(dir); dir != "" && (err != nil || !info.IsDir()) {
		return exit.Usagef("--data-dir: %s is not a directory", dir)
	}
	source, err := o.source(cmd, env, b)
	if err != nil {
		return err
	}
	path = cmp.Or(path, b.Name()+".tar.gz")
	var file *os.File
	if path != "-" {
		file, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	} else if env.Terminal || o.Out.JSON {
		err = errors.New("- writes the archive to stdout: redirect it to a file, and omit -o json")
	}
	if err != nil {
		return exit.Usage(err)
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), o.timeout)
	defer cancel()
	if dir != "" {
		b.AddDirectory(ctx, dir)
	}
	if len(source.URLs) > 0 {
		env.Notef("collecting from %s", strings.Join(source.URLs, ", "))
		b.Collect(ctx, source)
	}
	wrong, missing := b.Notes()
	if file != nil {
		err = errors.Join(b.Write(file), file.Close())
	} else {
		err = b.Write(env.Out)
	}
	switch {
	case cmd.Context().Err() != nil:
		err = exit.ErrInterrupted
	case err == nil && b.Empty():
		err = connect.NewError(connect.CodeUnavailable, exit.WithHint(
			errors.New(strings.Join(wrong, "; ")), "Nothing was collected. For a stopped node, run: flotilla debug bundle --data-dir DIR",
		))
	}
	if err != nil && file != nil {
		err = errors.Join(err, os.Remove(path))
	}
	if err != nil {
		return err
	}
	if err := o.print(env, path, wrong, missing); err != nil || !b.Partial() && ctx.Err() == nil {
		return err
	}
	return exit.StatusError(exit.Failed)
}

func (o *bundleOptions) print(env *term.Env, path string, wrong, missing []string) error {
	if o.Out.JSON {
		return output.JSON(env.Out, output.Object{{"file", path}, {"wrong?", wrong}, {"missing?", missing}})
	}
	for _, line := range wrong {
		term.Writeln(env.Err, "looks wrong:", line)
	}
	for _, line := range missing {
		term.Writeln(env.Err, "missing:", line)
	}
	if path == "-" {
		return nil
	}
	return env.Println(path)
}

// source returns the ports to query. There are none if only a data directory is known.
func (o *bundleOptions) source(cmd *cobra.Command, env *term.Env, b *bundle.Bundle) (s bundle.Source, err error) {
	if o.DataDir != "" && (!target.DevNodeRuns(o.DataDir) || !target.IsPrivateFile(filepath.Join(o.DataDir, target.DevFile))) {
		o.DataDir, cmd.Flags().Lookup("data-dir").Changed = "", false // it does not select a running node
		if o.URL == "" && o.Context == "" {
			b.Lacks("node diagnostics: no node was queried, because --ops-url is not set")
			return s, nil
		}
	}
	token, err := o.Credential()
	if errors.Is(err, api.ErrNoOperator) {
		b.Lacks("placement and its history: %v", err)
		_, err = o.Resolve(false)
	}
	if err != nil {
		return s, err
	}
	client, err := o.HTTPClient()
	if err != nil {
		return s, err
	}
	var mu sync.Mutex
	s = bundle.Source{HTTP: client, ProfileSeconds: uint32((o.profile + time.Second - 1) / time.Second), Progress: func(step string) {
		mu.Lock()
		defer mu.Unlock()
		env.Note(step)
	}}
	for _, url := range api.SplitURLs(o.URL) {
		s.URLs = append(s.URLs, strings.TrimRight(url, "/"))
	}
	if token != "" {
		s.Admin = func(url string) adminv1connect.AdminServiceClient {
			return adminv1connect.NewAdminServiceClient(client, url, connect.WithInterceptors(api.Bearer(token)), connect.WithReadMaxBytes(node.InspectedBytesMax))
		}
	}
	return s, nil
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/etcd"
	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/tenancy"
)

// devTenant is the tenant of dev nodes.
const devTenant tenancy.TenantID = "dev"

const (
	devFile        = "dev.json"
	dataDirDefault = "flotilla-data"
	// headerFile has the header by which curl is let in: others on the machine can see
	// its command line, and not this file.
	headerFile = "auth.header"
	// devShards is how many shards hold namespaces on dev nodes.
	devShards     = 4
	devClusterMax = 9
	// listenEtcdFlag is also asked whether it was set.
	listenEtcdFlag = "listen-etcd"
	dataShardsFlag = "data-shards"
)

// devOptions are the flags of dev.
type devOptions struct {
	nodeOptions
	config node.Config
	nodes  int
	// others are where the second node listens, and those after it.
	others []node.Addresses
}

func newDevCommand(env *Env) *cobra.Command {
	opts := &devOptions{}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a node, or a small cluster, on this machine, with a tenant to try it",
		Long: `Runs a durable node on this machine with a tenant "dev", a namespace
"default" and an API key, and prints how to use it. A second start with the
same data directory keeps the data. With --nodes 3 it runs three nodes, each
with its own directory and ports, which replicate everything. --listen-api,
--listen-ops, --listen-etcd and --listen-sqs take an address for each of them, by
comma; those that have none take free ports.

Every flag can also be set in the environment (FLOTILLA_LISTEN_API for
--listen-api) or in the YAML file that --config names (listen_api).`,
		Example: `  $ flotilla dev
  $ flotilla dev --data-dir /tmp/flotilla --listen-api 127.0.0.1:0
  $ flotilla dev --data-dir /tmp/three --nodes 3
  $ flotilla dev --data-dir /tmp/two --nodes 2 --listen-api 127.0.0.1:7700,127.0.0.1:7710`,
		Args: args(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			opts.config.EtcdPortOptional = !cmd.Flags().Changed(listenEtcdFlag)
			opts.apply(&opts.config)
			opts.config.Name = "dev"
			if err := errors.Join(opts.checkNodes(), opts.divideAddresses()); err != nil {
				return usageError{err}
			}
			return serving(env, &opts.nodeOptions, func(env *Env, access io.Writer) error {
				opts.config.AccessLog = access
				return runDev(cmd.Context(), env, opts)
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&opts.config.DataDir, "data-dir", dataDirDefault, "directory of the nodes' data")
	f.IntVar(&opts.nodes, "nodes", 1, "how many nodes to run; fixed by the first start")
	f.IntVar(&opts.config.DataShards, dataShardsFlag, 0, "shards that hold namespaces: more than there are adds some, fewer is refused (default 4 in a new directory, else those there are)")
	bindAddresses(f, &opts.config.Addresses)
	bindEtcdTLS(f, &opts.config.TLS)
	opts.config.AllowOrigins = []string{"tenants"} // else 'flotilla origin set' does nothing here
	opts.bind(f, &opts.config, slog.LevelWarn)
	return cmd
}

// checkNodes refuses another number of nodes than the directory has, and chooses
// how many shards a new one has.
func (o *devOptions) checkNodes() error {
	if o.nodes < 1 || o.nodes > devClusterMax {
		return fmt.Errorf("--nodes is %d, and takes 1 to %d", o.nodes, devClusterMax)
	}
	entries, err := os.ReadDir(o.config.DataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("--data-dir: %w", err)
	}
	found := 0
	for _, e := range entries {
		if _, ok, _ := datadir.Recorded(filepath.Join(o.config.DataDir, e.Name())); ok && strings.HasPrefix(e.Name(), "n") {
			found++
		}
	}
	if _, ok, _ := datadir.Recorded(o.config.DataDir); ok {
		found = 1
	}
	if found == 0 && o.config.DataShards == 0 {
		o.config.DataShards = devShards
	}
	if found != 0 && found != o.nodes {
		return fmt.Errorf("--nodes is %d, but the first start of %s made %d: say --nodes %d, or use another directory", o.nodes, o.config.DataDir, found, found)
	}
	return nil
}

// divideAddresses gives each node its own of the addresses that are separated by commas.
func (o *devOptions) divideAddresses() error {
	if o.nodes > 1 && o.nodes <= devClusterMax {
		o.others = make([]node.Addresses, o.nodes-1)
	}
	for _, port := range []struct {
		flag string
		of   func(*node.Addresses) *string
	}{
		{"listen-api", func(a *node.Addresses) *string { return &a.ListenAPI }},
		{"listen-ops", func(a *node.Addresses) *string { return &a.ListenOps }},
		{listenEtcdFlag, func(a *node.Addresses) *string { return &a.ListenEtcd }},
		{"listen-sqs", func(a *node.Addresses) *string { return &a.ListenSQS }},
	} {
		if port.flag == "listen-sqs" && o.config.ListenSQS == "" {
			continue
		}
		given := strings.Split(*port.of(&o.config.Addresses), ",")
		if len(given) > len(o.others)+1 {
			return fmt.Errorf("--%s has %d addresses, and --nodes is %d", port.flag, len(given), o.nodes)
		}
		*port.of(&o.config.Addresses) = strings.TrimSpace(given[0])
		for i := range o.others {
			if *port.of(&o.others[i]) = "127.0.0.1:0"; i+1 < len(given) {
				*port.of(&o.others[i]) = strings.TrimSpace(given[i+1])
			}
		}
	}
	errs := []error{o.config.WithDefaults().Validate()}
	for _, addresses := range o.others {
		other := o.config
		other.Addresses = addresses
		if err := other.WithDefaults().Validate(); err != nil && errs[0] == nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func runDev(ctx context.Context, env *Env, opts *devOptions) error {
	cfg := opts.config
	cfg.Log = opts.logger(env)
	defer tuneRuntime(env, &cfg, opts.nodes)()
	cfg.Etcd.Anonymous = &etcd.Anonymous{Tenant: devTenant, Namespace: tenancy.DefaultNamespace}
	cfg.Etcd.Reflection = true
	cfg.Bootstrap = true
	var err error
	if opts.nodes > 1 {
		err = runDevCluster(ctx, env, cfg, opts.others)
	} else {
		err = node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error { return devReady(ctx, env, cfg.DataDir, n) })
	}
	if err == nil {
		tell(env.Err, "flotilla stopped; the data is kept")
	}
	return err
}

// devReady makes the tenant, and tells how to use it.
func devReady(ctx context.Context, env *Env, dataDir string, nodes ...*node.Node) error {
	file := filepath.Join(dataDir, devFile)
	info, err := prepareTenant(ctx, nodes[0], devTenant, file)
	if err != nil {
		return fmt.Errorf("prepare the dev tenant: %w", err)
	}
	if info.OperatorFile, err = filepath.Abs(nodes[0].OperatorFile()); err != nil {
		return err
	}
	if len(nodes) > 1 {
		for _, n := range nodes {
			info.APIURLs, info.EtcdURLs = append(info.APIURLs, n.APIURL()), append(info.EtcdURLs, n.EtcdURL())
		}
	}
	for _, n := range nodes {
		if n.SQSURL() != "" {
			info.SQSURLs = append(info.SQSURLs, n.SQSURL())
		}
	}
	if err := writeTenantFile(file, info); err != nil {
		return err
	}
	header, err := filepath.Abs(filepath.Join(dataDir, headerFile))
	if err != nil {
		return err
	}
	if err := writeSecret(header, []byte("Authorization: Bearer "+info.APIKey+"\n")); err != nil {
		return err
	}
	if err := saveDevNode(file); err != nil {
		tellf(env.Err, "flotilla: other commands will not find this node by themselves: %s\n", err)
	}
	return printDev(env, info, dataDir, header)
}

func printDev(env *Env, info tenantInfo, dataDir, header string) error {
	key := info.APIKey
	if !env.Terminal { // others may read logs
		key = "$(cut -d ' ' -f 3 " + shellWord(header) + ")"
	}
	apis, etcds := info.APIURL, info.EtcdURL
	if len(info.APIURLs) > 0 {
		apis, etcds = strings.Join(info.APIURLs, ","), strings.Join(info.EtcdURLs, ",")
	}
	var sqs string // a part of the format
	if len(info.SQSURLs) > 0 {
		sqs = "  SQS        %[11]s   ('key create --aws' gives a pair)\n"
	}
	var trust string // likewise
	if strings.HasPrefix(info.EtcdURL, "https://") {
		trust = " --cacert=CA-FILE"
	}
	err := sayf(env.Out, `flotilla is ready

  API        %[8]s
  console    %[1]s/console/
  etcd v3    %[7]s
`+sqs+`  operators  %[2]s   (/console/ /readyz /status /metrics /debug/pprof)
  tenant     %[3]s, namespace %[4]s
  data       %[6]s

In another terminal:

  export FLOTILLA_API_URL=%[1]s
  export FLOTILLA_API_KEY=%[5]s
  curl -H @%[9]s -X PUT --data-binary hello $FLOTILLA_API_URL/v1/kv/greeting
  curl -H @%[9]s $FLOTILLA_API_URL/v1/kv/greeting
  %[10]s kv get greeting
  etcdctl --endpoints=%[7]s`+trust+` get greeting

Ctrl-C stops it.
`, info.APIURL, info.OpsURL, info.Tenant, info.Namespace, key, dataDir, etcds, apis, shellWord(header), calledAs(os.Args[0]), strings.Join(info.SQSURLs, ","))
	return err
}

// shellWord is a path, or a key, as a shell takes it and a terminal shows it.
func shellWord(path string) string {
	if strings.ContainsFunc(path, func(r rune) bool { return !unicode.IsPrint(r) }) || !utf8.ValidString(path) {
		var word strings.Builder
		for i := range len(path) {
			if c := path[i]; c < ' ' || c > '~' || c == '\'' || c == '\\' {
				fmt.Fprintf(&word, `\x%02x`, c)
			} else {
				word.WriteByte(c)
			}
		}
		return "$'" + word.String() + "'" // bash, zsh and others read the escapes
	}
	if !strings.ContainsFunc(path, func(r rune) bool {
		return !strings.ContainsRune("/._-+@%,:", r) && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	}) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}

// calledAs is how the reader runs this program: go run builds it into a directory that is gone afterwards.
func calledAs(program string) string {
	if byGoRun(program) {
		return "go run ./ops/cmd/flotilla"
	}
	return "flotilla"
}

func byGoRun(program string) bool { return strings.Contains(program, "go-build") }

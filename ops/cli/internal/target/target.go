// Package target selects the cluster that a command connects to, and stores named contexts and the list of dev
// nodes.
package target

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// A Selector chooses the target of a command that specifies no URL: a dev node or a named context.
type Selector struct {
	// Context and DataDir are the values of --context and --data-dir.
	Context, DataDir string

	env       *term.Env
	cmd       *cobra.Command // nil in Lookup
	announced bool
}

// Bind adds --context and --data-dir to cmd.
func Bind(env *term.Env, cmd *cobra.Command) *Selector {
	c, f := &Selector{env: env, cmd: cmd}, cmd.Flags()
	f.Var(cmdline.Value("name", "", func(name string) error {
		c.Context = name
		return nil
	}), "context", "context to use; see 'flotilla context list' (default: the current context)")
	f.StringVar(&c.DataDir, "data-dir", "", "connect to the dev node with this data directory")
	config.OnCommandLine(f, "data-dir") // FLOTILLA_DATA_DIR configures servers
	cmdline.ConnectionFlags.Add(f, "context", "data-dir")
	return c
}

// Lookup returns the target of a context.
func Lookup(name string) (Target, error) { return (&Selector{Context: name}).Find() }

// Explicit reports whether the command line selects a target, which overrides the environment.
func (c *Selector) Explicit() bool {
	return config.Typed(c.cmd.Flags(), "context") || config.Typed(c.cmd.Flags(), "data-dir")
}

// A Target is the cluster that a command connects to.
type Target struct {
	TenantFile
	CAFile string
	// Name describes the target in messages. near is set if the user selected it explicitly or is in its directory.
	Name string
	near bool
	// Named is set for a named context.
	Named bool
	// Stale is set for a stopped dev node from an unrelated directory.
	Stale bool
	// dataDir is empty unless the target is a dev node.
	dataDir string
}

// URLs returns the base URLs of the API.
func (t *Target) URLs() []string {
	urls := t.APIURLs
	if t.APIURL != "" && !slices.Contains(urls, t.APIURL) {
		urls = append([]string{t.APIURL}, urls...)
	}
	return urls
}

// APIKeyVariable is the environment variable that holds the API key.
const APIKeyVariable = "FLOTILLA_API_KEY" //nolint:gosec // the name of a variable

// ErrNone means that there is neither a current context nor a known dev node.
var ErrNone = errors.New("no node found: start one with `flotilla dev`, or set FLOTILLA_API_URL and " + APIKeyVariable)

// DevContext is the name of the built-in context that selects dev nodes.
const DevContext = "dev"

// Find returns the selected target.
func (c *Selector) Find() (Target, error) {
	if c.DataDir != "" {
		info, err := ReadTenantFile(filepath.Join(c.DataDir, DevFile))
		if errors.Is(err, fs.ErrNotExist) {
			return Target{}, fmt.Errorf("--data-dir: no dev node has run in %s", c.DataDir)
		}
		return Target{TenantFile: info, near: true, dataDir: c.DataDir}, err
	}
	known, err := ReadContexts()
	if err != nil {
		return Target{}, err
	}
	if name := cmp.Or(c.Context, known.Current, DevContext); name != DevContext {
		named := known.Named[name]
		if named == nil {
			return Target{}, fmt.Errorf("context %q not found: see `flotilla context list`", name)
		}
		to, err := named.target(name)
		to.near = c.Context != ""
		return to, err
	}
	nodes := &devNodes{}
	if err := readSettings(devNodesFile, nodes); err != nil {
		return Target{}, err
	}
	return findDevNode(nodes.all(), c.cmd != nil && c.namesURL())
}

const (
	// startMax limits the wait for a dev node's process to appear, and readyMax the wait for it to become ready.
	startMax = 2 * time.Second
	readyMax = 10 * time.Second
)

// FindRunning is Find for callers that send a credential. It waits until a dev node is running and has written its
// addresses, because any program may be listening on a stopped node's port.
func (c *Selector) FindRunning() (Target, error) {
	for began := time.Now(); ; <-time.After(startMax / 100) {
		to, err := c.Find()
		if err != nil || to.dataDir == "" {
			return to, err
		}
		since := devNodeSince(to.dataDir)
		written, err := os.Stat(filepath.Join(to.dataDir, DevFile))
		switch waited := time.Since(began); {
		case err != nil:
			return Target{}, err
		case !since.IsZero() && !written.ModTime().Before(since):
			return to, nil
		case since.IsZero() && waited > startMax:
			return Target{}, &stoppedError{to.dataDir, c.changesTarget()}
		case waited > readyMax:
			return Target{}, fmt.Errorf("%w: a process is using %s but has not written its addresses: try again when the dev node is ready, or select a node with --api-url",
				exit.ErrNotRun, to.dataDir)
		}
	}
}

// A stoppedError prevents requests for a stopped dev node from reaching another program or another project's node.
type stoppedError struct {
	dataDir string
	changes bool
}

func (e *stoppedError) Error() string {
	start := term.ProgramName(os.Args[0]) + " dev"
	if here, err := os.Getwd(); err != nil || e.dataDir != filepath.Join(here, DataDirDefault) {
		start += " --data-dir " + term.ShellQuote(e.dataDir)
	}
	what := ""
	if e.changes {
		what = "nothing was changed: "
	}
	return fmt.Sprintf("%sthe dev node in %s is not running; start it with `%s`, or select another node with --data-dir or --context", what, e.dataDir, start)
}

// Is selects the exit code for temporary failures, as for an unreachable node.
func (*stoppedError) Is(err error) bool { return err == exit.ErrNotRun }

func (n *Context) target(name string) (Target, error) {
	to := Target{
		Name: "the context " + name, Named: true, CAFile: n.CAFile,
		APIURLs: n.APIURLs, APIKey: n.APIKey, Namespace: n.Namespace, OpsURL: n.OpsURL, OperatorFile: n.OperatorTokenFile,
	}
	if n.TokenFile == "" {
		return to, nil
	}
	token, err := textfile.Read(n.TokenFile)
	to.APIKey = strings.TrimSpace(string(token))
	return to, err
}

// AnnotationChanges marks a command that makes changes although its verb is usually read-only.
const AnnotationChanges = "changes"

// readOnly reports whether the command only reads, based on its verb.
func (c *Selector) readOnly() bool {
	return c.cmd.Annotations[AnnotationChanges] == "" && slices.Contains([]string{
		"audit", "bundle", "compare", "console", "diff", "dns", "explain", "export", "get", "history", "list", "next", "observe", "operations", "peek", "plan", "range",
		"resolve", "runs", "show", "simulate", "snapshot", "stats", "status", "token", "ttl", "usage", "verify", "watch",
	}, c.cmd.Name())
}

// changesTarget reports whether the command makes changes on a node that is not specified by URL.
func (c *Selector) changesTarget() bool { return c.cmd != nil && !c.readOnly() && !c.namesURL() }

// Announce prints the target once, if the command makes changes. It stays silent for scripts that run in the node's
// directory or select a context explicitly.
func (c *Selector) Announce(to Target) {
	if c.announced {
		return
	}
	c.announced = true
	tenant := ""
	if to.Tenant != "" {
		tenant = ", tenant " + to.Tenant
	}
	if !c.readOnly() && (!to.near || c.env.Terminal) && to.Name != "" {
		c.env.Notef("using %s%s", to.Name, tenant)
	}
}

// namesURL reports whether the node is selected by --api-url or, for operator commands, by --ops-url.
func (c *Selector) namesURL() bool {
	flags := c.cmd.Flags()
	given := flags.Changed
	if c.Explicit() { // the environment refers to a different node
		given = func(name string) bool { return config.Typed(flags, name) }
	}
	if flags.Lookup("api-url") == nil || flags.Changed("tenant") {
		return given("ops-url")
	}
	return given("api-url")
}

package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/ops/textfile"
)

// A nodeChoice says what commands talk to that name no URL: a dev node, or a named context.
type nodeChoice struct {
	context contextFlag
	dataDir string
}

func (c *nodeChoice) bind(f *pflag.FlagSet) {
	f.Var(&c.context, "context", "what to talk to: see 'flotilla context list' (default: the one in use)")
	f.StringVar(&c.dataDir, "data-dir", "", "talk to the dev node of this directory")
	config.OnCommandLine(f, "data-dir") // the environment's is that of servers
}

// typed reports whether the command line says what to talk to. That wins over the environment.
func (*nodeChoice) typed(f *pflag.FlagSet) bool {
	return f != nil && (config.Typed(f, "context") || config.Typed(f, "data-dir"))
}

// contextFlag is --context. Root has it tell of where acts go.
type contextFlag struct {
	name string
	// tell is nil once it has told.
	tell func(target)
	// changes is that the command changes something, at a node that it names no URL of.
	changes bool
	// dial connects to the target. It is nil for the real network.
	dial dialFunc
}

// String implements pflag.Value.
func (c *contextFlag) String() string { return c.name }

// Set implements pflag.Value.
func (c *contextFlag) Set(name string) error {
	c.name = name
	return nil
}

// Type implements pflag.Value.
func (*contextFlag) Type() string { return "name" }

// tellOf tells where the command goes.
func (c *nodeChoice) tellOf(to target) {
	if c.context.tell != nil {
		c.context.tell(to)
		c.context.tell = nil
	}
}

// A target is what commands talk to.
type target struct {
	tenantInfo
	caFile string
	// name is what people call it, and near says that they are in its directory, or have named it.
	name string
	near bool
	// named is that it is a context that people have made.
	named bool
	// stopped is the dev node that people mean in their directory, if this is another one because that does not run.
	stopped string
	// forgotten is that it is a dev node of elsewhere that does not run.
	forgotten bool
	// dataDir is that of a dev node.
	dataDir string
}

func (t *target) apiURLs() []string {
	urls := t.APIURLs
	if t.APIURL != "" && !slices.Contains(urls, t.APIURL) {
		urls = append([]string{t.APIURL}, urls...)
	}
	return urls
}

var errNoContext = errors.New("no node is known: start one with `flotilla dev`, or set FLOTILLA_API_URL and " + apiKeyVariable)

// devContext is the context of dev nodes.
const devContext = "dev"

// find returns what to talk to.
func (c *nodeChoice) find() (target, error) {
	if c.dataDir != "" {
		info, err := readTenantFile(filepath.Join(c.dataDir, devFile))
		if errors.Is(err, fs.ErrNotExist) {
			return target{}, fmt.Errorf("--data-dir: no dev node has run in %s", c.dataDir)
		}
		return target{tenantInfo: info, near: true, dataDir: c.dataDir}, err
	}
	known := &contexts{}
	if err := readSettings(contextsFile, known); err != nil {
		return target{}, err
	}
	if name := cmp.Or(c.context.name, known.Current, devContext); name != devContext {
		named := known.Named[name]
		if named == nil {
			return target{}, fmt.Errorf("there is no context %q: `flotilla context list` has those that there are", name)
		}
		to, err := named.target(name)
		to.near = c.context.name != ""
		return to, err
	}
	nodes := &devNodes{}
	if err := readSettings(devNodesFile, nodes); err != nil {
		return target{}, err
	}
	to, err := findDevNode(nodes.all())
	if err == nil && to.stopped != "" && c.context.changes {
		return target{}, &stoppedError{to.stopped, true}
	}
	return to, err
}

const (
	// startMax is how long commands wait for a node that may be about to start, and readyMax for one that has begun to.
	startMax = 2 * time.Second
	readyMax = 10 * time.Second
)

// reach is find for what sends a credential. Of a dev node it waits until the process that runs has written where it listens: one
// that does not run has left its port to whichever program takes it.
func (c *nodeChoice) reach() (target, error) {
	for began := time.Now(); ; <-time.After(startMax / 100) {
		to, err := c.find()
		if err != nil || to.dataDir == "" {
			return to, err
		}
		since := devNodeSince(to.dataDir)
		written, err := os.Stat(filepath.Join(to.dataDir, devFile))
		switch waited := time.Since(began); {
		case err != nil:
			return target{}, err
		case !since.IsZero() && !written.ModTime().Before(since):
			return to, nil
		case since.IsZero() && waited > startMax:
			return target{}, &stoppedError{to.dataDir, c.context.changes}
		case waited > readyMax:
			return target{}, fmt.Errorf("%w: a process has %s, and has not said where it listens: try again once the dev node is ready, or name a node with --api-url",
				errNotRun, to.dataDir)
		}
	}
}

// A stoppedError keeps what is meant for a node that does not run from whatever has its port now, and from another project's.
type stoppedError struct {
	dataDir string
	changes bool
}

func (e *stoppedError) Error() string {
	start := calledAs(os.Args[0]) + " dev"
	if here, err := os.Getwd(); err != nil || e.dataDir != filepath.Join(here, dataDirDefault) {
		start += " --data-dir " + shellWord(e.dataDir)
	}
	what := ""
	if e.changes {
		what = "nothing was changed: "
	}
	return fmt.Sprintf("%sthe dev node of %s does not run; start it with `%s`, or name another node with --data-dir or --context", what, e.dataDir, start)
}

// Is has scripts try again, as they do when a node does not answer.
func (*stoppedError) Is(err error) bool { return err == errNotRun }

func (n *namedContext) target(name string) (target, error) {
	to := target{name: "the context " + name, named: true, caFile: n.CAFile, tenantInfo: tenantInfo{
		APIURLs: n.APIURLs, APIKey: n.APIKey, Namespace: n.Namespace, OpsURL: n.OpsURL, OperatorFile: n.OperatorTokenFile,
	}}
	if n.TokenFile == "" {
		return to, nil
	}
	token, err := textfile.Read(n.TokenFile)
	to.APIKey = strings.TrimSpace(string(token))
	return to, err
}

// findDevNode returns the one that was started in this directory, or the nearest one above it, or else the one that
// started last. One that does not run gives way to one that does, which then says so.
func findDevNode(known []devNode) (target, error) {
	here, _ := os.Getwd()
	nodes := append(devNodesAbove(here), known...)
	slices.SortStableFunc(nodes, func(a, b devNode) int {
		return cmp.Compare(levelsAbove(here, a.Directory), levelsAbove(here, b.Directory))
	})
	var meant *target // the first one, whether it runs or not
	var meantDir string
	meantLevel := math.MaxInt
	for _, n := range nodes {
		info, err := readTenantFile(n.File)
		if err != nil {
			continue // its directory is gone
		}
		dataDir, level := filepath.Dir(n.File), levelsAbove(here, n.Directory)
		to := target{tenantInfo: info, name: "the dev node of " + dataDir, near: level != math.MaxInt, dataDir: dataDir}
		if meant == nil {
			meant, meantDir, meantLevel = &to, dataDir, level
		}
		if devNodeRuns(dataDir) {
			if level > meantLevel {
				to.near, to.stopped = false, meantDir
			}
			return to, nil
		}
	}
	if meant == nil {
		return target{}, errNoContext
	}
	meant.forgotten = !meant.near
	return *meant, nil
}

// levelsAbove is how far a directory is above another one; the greatest number if it is not.
func levelsAbove(below, above string) int {
	way, err := filepath.Rel(above, below)
	switch {
	case err != nil || above == "" || way == ".." || strings.HasPrefix(way, ".."+string(filepath.Separator)):
		return math.MaxInt
	case way == ".":
		return 0
	default:
		return 1 + strings.Count(way, string(filepath.Separator))
	}
}

// devNodesAbove are those with the usual data directory in this directory and above it. They are found also where the
// list does not have them: earlier versions write it anew.
func devNodesAbove(here string) (nodes []devNode) {
	if here == "" {
		return nil
	}
	for directory := here; ; directory = filepath.Dir(directory) {
		if file := filepath.Join(directory, dataDirDefault, devFile); isOwnSecret(file) {
			nodes = append(nodes, devNode{File: file, Directory: directory})
		}
		if directory == filepath.Dir(directory) {
			return nodes
		}
	}
}

// isOwnSecret reports whether a file is this account's alone, as dev nodes write theirs. One that somebody else has put
// there, or that came with a checkout, could have keys and data sent anywhere.
func isOwnSecret(file string) bool {
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() || info.Mode().Perm()&0o077 != 0 {
		return false
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(owner.Uid) == os.Geteuid()
}

// devNodeRuns tells by the lock, which ends with the process: another node may have its port by now.
func devNodeRuns(dataDir string) bool { return !devNodeSince(dataDir).IsZero() }

// devNodeSince is since when one runs; the zero time if none does. Of several nodes the first one has a directory below.
func devNodeSince(dataDir string) time.Time {
	if since := datadir.HeldSince(dataDir); !since.IsZero() {
		return since
	}
	return datadir.HeldSince(filepath.Join(dataDir, "n1"))
}

// changesNothing are the verbs of commands that go on with another node, and do not say where they go.
func changesNothing(verb string) bool {
	return slices.Contains([]string{
		"audit", "bundle", "compare", "console", "diff", "dns", "explain", "export", "get", "history", "list", "next", "observe", "operations", "peek", "plan", "range",
		"resolve", "runs", "show", "simulate", "snapshot", "stats", "status", "token", "usage", "verify", "watch",
	}, verb)
}

// tellWhere has a command that changes something say where it goes, unless that is plain: scripts in the
// directory of their node, or with a context that they name, are told nothing. One that only reads says whose
// answer it is, if that is not the node of the directory.
func tellWhere(env *Env, verb string, flags *pflag.FlagSet) {
	flag := flags.Lookup("context")
	if flag == nil {
		return
	}
	choice, ok := flag.Value.(*contextFlag)
	if !ok {
		return
	}
	choice.dial = env.dialer()
	reads := changesNothing(verb)
	choice.changes = !reads && !namesURL(flags)
	choice.tell = func(to target) {
		tenant := ""
		if to.Tenant != "" {
			tenant = ", tenant " + to.Tenant
		}
		switch {
		case to.stopped != "":
			tellf(env.Err, "flotilla: the dev node of %s does not run: this goes to %s%s\n", to.stopped, to.name, tenant)
		case reads || to.near && !env.Terminal || to.name == "":
		default:
			tellf(env.Err, "flotilla: this goes to %s%s\n", to.name, tenant)
		}
	}
}

// namesURL reports whether the node is named by its URL: for operators, that of their port.
func namesURL(flags *pflag.FlagSet) bool {
	given := flags.Changed
	if new(nodeChoice).typed(flags) { // what the environment says is of another node
		given = func(name string) bool { return config.Typed(flags, name) }
	}
	if flags.Lookup("api-url") == nil || flags.Changed("tenant") {
		return given("ops-url")
	}
	return given("api-url")
}

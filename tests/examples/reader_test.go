package examples

import (
	"cmp"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// patience is the timeout of each wait. It is long because some commands download and compile code while other tests keep the machine
	// busy.
	patience = 12 * time.Minute
	poll     = 50 * time.Millisecond
)

// A reader simulates a user who follows the tutorial in one language, from top to bottom.
type reader struct {
	// The clone field is the path of the Flotilla checkout. The project field is the directory that the tutorial creates next to the
	// checkout.
	clone, project string
	// host replaces the prefix "127.0.0.1:77" in the tutorial's addresses, so that each test uses its own port range.
	host string
	env  []string
	// profile is shell code that runs before each command.
	profile string
	// adapt is a replacer that rewrites the page's commands for the test.
	adapt *strings.Replacer
	// The unread field holds the tutorial's code blocks that the test has not reached yet.
	unread []block
}

func newReader(t *testing.T, language string) *reader {
	t.Helper()
	home := t.TempDir()
	r := &reader{
		clone: filepath.Join(home, "flotilla"), project: filepath.Join(home, "orders"),
		host: freePorts(t), unread: tutorialBlocks(t, language),
	}
	makeClone(t, r.clone, language)

	bin := filepath.Join(home, "bin")
	require.NoError(t, os.Mkdir(bin, 0o700))
	require.NoError(t, os.Symlink(process.Program(t), filepath.Join(bin, "flotilla")))
	goEnv, err := exec.Command("go", "env", "GOENV").Output()
	require.NoError(t, err)
	// The tutorial's commands use this machine's caches, but not its Flotilla settings.
	r.env = append(slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "FLOTILLA_") }),
		"PATH="+bin+":"+os.Getenv("PATH"), "XDG_CONFIG_HOME="+filepath.Join(home, "config"), "GOENV="+strings.TrimSpace(string(goEnv)),
		"PYTHONUNBUFFERED=1", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", "npm_config_prefer_offline=true", "npm_config_audit=false",
	)

	r.adapt = strings.NewReplacer(
		"127.0.0.1:77", r.host,
		"flotilla dev ", "flotilla dev --listen-ops 127.0.0.1:0 --listen-etcd 127.0.0.1:0 ",
		// Fewer orders keep the test short.
		"seq 201 260", "seq 201 208", "seq 301 360", "seq 301 312",
		// `make test-integration` has installed the dependencies of the TypeScript and Python SDKs.
		"npm ci && ", "",
		"python3 -m venv", cmp.Or(os.Getenv("FLOTILLA_PYTHON"), "/usr/bin/python3")+" -m venv --without-pip --system-site-packages",
		"pip install", "pip install --no-index --no-build-isolation",
	)
	return r
}

// makeClone creates a partial checkout of the repository with the files that one language needs. It copies the TypeScript and Python
// SDKs, because installation writes to their directories, and other test suites use the originals at the same time.
func makeClone(t *testing.T, clone, language string) {
	t.Helper()
	tree, err := filepath.Abs(root)
	require.NoError(t, err)
	if language == "go" {
		require.NoError(t, os.Symlink(tree, clone))
		return
	}
	sdk := map[string]string{"typescript": "sdk/ts", "python": "sdk/python"}[language]
	files, err := exec.Command("git", "-C", tree, "ls-files", "--cached", "--others", "--exclude-standard", sdk, sample+"/"+language).Output()
	require.NoError(t, err)
	for name := range strings.FieldsSeq(string(files)) {
		path := filepath.Join(clone, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte(readFile(t, tree, name)), 0o600))
	}
	if language == "typescript" {
		modules := filepath.Join(tree, sdk, "node_modules")
		require.DirExists(t, modules, "run npm ci in sdk/ts")
		require.NoError(t, os.Symlink(modules, filepath.Join(clone, sdk, "node_modules")))
	}
}

// freePorts finds a block of 100 ports that the tutorial can use. It returns the common prefix of their addresses, such as "127.0.0.1:81"
// for ports 8100 to 8199. It binds the block's first UDP port as a lock against parallel tests. Other suites use higher ports.
func freePorts(t *testing.T) string {
	t.Helper()
	for hundreds := 81; hundreds < 100; hundreds++ {
		host := "127.0.0.1:" + strconv.Itoa(hundreds)
		claim, err := net.ListenPacket("udp", host+"00")
		if err != nil {
			continue
		}
		t.Cleanup(func() { _ = claim.Close() })
		if !slices.ContainsFunc(strings.Fields("10 11 12 13 20 21 22 23 30 31 32 33"), func(ending string) bool { return inUse(host + ending) }) {
			return host
		}
	}
	require.FailNow(t, "no range of ports is free")
	return ""
}

func inUse(address string) bool {
	listener, err := net.Listen("tcp", address)
	if err == nil {
		_ = listener.Close()
	}
	return err != nil
}

// next returns the tutorial's next command or output block, which must contain the given substring. It first writes any source files that
// precede that block.
func (r *reader) next(t *testing.T, syntax, part string) string {
	t.Helper()
	for {
		require.NotEmpty(t, r.unread, "the tutorial ends before %q", part)
		b := r.unread[0]
		r.unread = r.unread[1:]
		if b.file == "" {
			require.Equal(t, syntax, b.syntax, b.text)
			require.Contains(t, b.text, part, "the tutorial's steps have changed")
			return b.text
		}
		require.NoError(t, os.WriteFile(filepath.Join(r.project, b.file), []byte(r.adapt.Replace(b.text)), 0o600))
	}
}

// command returns the page's next commands, which must contain the given substring.
func (r *reader) command(t *testing.T, part string) string {
	t.Helper()
	return r.next(t, "sh", part)
}

// output returns the next output that the page shows, which must contain the given substring.
func (r *reader) output(t *testing.T, part string) string {
	t.Helper()
	return r.next(t, "text", part)
}

// run runs commands in the project directory, and returns their output. They must succeed.
func (r *reader) run(t *testing.T, commands string) string {
	t.Helper()
	return r.start(t, r.project, commands).wait(t)
}

// A terminal runs commands in their own process group.
type terminal struct {
	commands string
	cmd      *exec.Cmd
	log      string
	exited   chan struct{}
}

// start starts commands in a new terminal. Everything that they start is killed when the test ends.
func (r *reader) start(t *testing.T, dir, commands string) *terminal {
	t.Helper()
	log, err := os.CreateTemp(filepath.Dir(r.project), "*.log")
	require.NoError(t, err)
	defer log.Close()
	// Every process of the terminal inherits the write end of this pipe, so a read returns EOF once all of them have exited.
	gone, alive, err := os.Pipe()
	require.NoError(t, err)
	defer alive.Close()

	// The first line kills the process group when stdin is closed, which also happens if the test binary crashes.
	script := "{ read -r _ || true; kill -KILL 0; } <&0 &\nexec </dev/null\n" + r.profile + r.adapt.Replace(commands)
	cmd := exec.Command("bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = dir, r.env, log, log, []*os.File{alive}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, hangUp, err := os.Pipe()
	require.NoError(t, err)
	defer stdin.Close()
	cmd.Stdin = stdin
	require.NoError(t, cmd.Start())

	term := &terminal{commands: commands, cmd: cmd, log: log.Name(), exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // ProcessState has the result
		close(term.exited)
	}()
	t.Cleanup(func() {
		defer gone.Close()
		_ = hangUp.Close()
		_ = gone.SetReadDeadline(time.Now().Add(patience))
		_, err := io.Copy(io.Discard, gone)
		t.Logf("$ %s\n%s", strings.TrimSpace(commands), readFile(t, term.log))
		require.NoError(t, err, "a process outlives its terminal")
	})
	return term
}

// await waits until the terminal's output matches a regular expression, and returns the submatches.
func (term *terminal) await(t *testing.T, pattern string) []string {
	t.Helper()
	expression, deadline := regexp.MustCompile(pattern), time.After(patience)
	for exited := false; ; {
		if found := expression.FindStringSubmatch(readFile(t, term.log)); found != nil {
			return found
		}
		require.False(t, exited, "%s exited without printing %q", term.commands, pattern)
		select {
		case <-term.exited:
			exited = true
		case <-deadline:
			require.FailNow(t, "timed out", "%s did not print %q", term.commands, pattern)
		case <-time.After(poll):
		}
	}
}

// wait waits until the commands have succeeded, and returns their output.
func (term *terminal) wait(t *testing.T) string {
	t.Helper()
	term.awaitExit(t)
	require.True(t, term.cmd.ProcessState.Success(), "%s: %s", term.commands, term.cmd.ProcessState)
	return readFile(t, term.log)
}

// interrupt presses Ctrl-C, and waits until the commands have exited.
func (term *terminal) interrupt(t *testing.T) {
	t.Helper()
	require.NoError(t, syscall.Kill(-term.cmd.Process.Pid, syscall.SIGINT))
	term.awaitExit(t)
}

func (term *terminal) awaitExit(t *testing.T) {
	t.Helper()
	select {
	case <-term.exited:
	case <-time.After(patience):
		require.FailNow(t, "timed out", "%s did not exit", term.commands)
	}
}

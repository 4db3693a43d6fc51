package process

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// commandTimeout is when a command that does not end is killed. It exceeds the timeouts that tests give to commands.
const commandTimeout = 5 * time.Minute

// coverageVariable names the directory to which a binary built with -cover writes its counters.
const coverageVariable = "FLOTILLA_COVERAGE"

// A Home is the surroundings of commands that belong together: a home
// directory of their own, so that a context file is neither found nor left
// behind, and an environment without settings of the machine.
type Home struct {
	// Dir is the home directory.
	Dir string
	// Env are further variables, as NAME=value.
	Env []string
	// Program is the path of another program than this tree's, such as that of an earlier
	// version.
	Program string

	tags string // that the program is built with
}

// NewHome makes an empty home, which ends with the test.
func NewHome(t *testing.T) *Home {
	t.Helper()
	return &Home{Dir: t.TempDir()}
}

// With is the same home with further variables, as NAME=value.
func (h *Home) With(env ...string) *Home {
	return &Home{Dir: h.Dir, Env: append(append([]string{}, h.Env...), env...), Program: h.Program, tags: h.tags}
}

// Environ returns the environment of the home's commands. If a name occurs twice, the last value counts.
func (h *Home) Environ() []string {
	return append([]string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + h.Dir,
		"XDG_CONFIG_HOME=" + filepath.Join(h.Dir, "config"),
		"GOMEMLIMIT=512MiB", // several run at the same time
		"GORACE=halt_on_error=1",
		"GOCOVERDIR=" + os.Getenv(coverageVariable),
	}, h.Env...)
}

// IsOtherBuild reports whether the home runs another version, or a build with tags.
func (h *Home) IsOtherBuild() bool { return h.Program != "" || h.tags != "" }

func (h *Home) command(t *testing.T, args []string) *exec.Cmd {
	t.Helper()
	program := h.Program
	if program == "" {
		program = programPath(t, h.tags)
	}
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = h.Dir, h.Environ()
	endWithParent(cmd)
	return cmd
}

// Result is what a command did.
type Result struct {
	Stdout, Stderr string
	// Code is the exit code.
	Code int
}

// Run runs a command to its end, with nothing to read.
func (h *Home) Run(t *testing.T, args ...string) Result {
	t.Helper()
	return h.RunWithInput(t, "", args...)
}

// RunWithInput runs a command to its end.
func (h *Home) RunWithInput(t *testing.T, input string, args ...string) Result {
	t.Helper()
	// Tests run thousands of short commands. One thread and fewer garbage collections halve the CPU time of their startup.
	short := *h
	short.Env = append([]string{"GOMAXPROCS=1", "GOGC=400"}, h.Env...)
	return short.Begin(t, input, args...)()
}

// Begin starts a command, and returns what waits for its end.
func (h *Home) Begin(t *testing.T, input string, args ...string) (end func() Result) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	command := start(t, Invocation{Home: h, Args: args, Stdin: strings.NewReader(input), Stdout: &stdout, Stderr: &stderr})
	watchdog := time.AfterFunc(commandTimeout, command.kill)
	return func() Result {
		t.Helper()
		defer watchdog.Stop()
		<-command.exited
		result := Result{Stdout: stdout.String(), Stderr: stderr.String(), Code: command.code}
		require.GreaterOrEqual(t, result.Code, 0, "flotilla %s did not end by itself\n%s%s",
			strings.Join(args, " "), result.Stdout, result.Stderr)
		return result
	}
}

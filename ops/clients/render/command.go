package render

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Placeholder stands for the path of a file in a command.
const Placeholder = "{}"

// checkOutputMax is the number of trailing bytes of a check's output that are included in its error.
const checkOutputMax = 2000

// Check runs a shell command to validate a new file. It replaces Placeholder in the command with the file's path, unless path is
// empty. It adds the given variables, each in the form NAME=value, to the command's environment. If the command fails, the error
// includes the end of its output.
func Check(ctx context.Context, command, path string, variables []string, timeout time.Duration) error {
	if path != "" {
		quoted := shellWord(path)
		command = strings.NewReplacer(`"{}"`, quoted, `'{}'`, quoted, Placeholder, quoted).Replace(command)
	}
	var output tail
	err := runShell(ctx, command, variables, &output, timeout)
	if err == nil {
		return nil
	}
	if printed := strings.TrimSpace(strings.ToValidUTF8(string(output), "")); printed != "" {
		return fmt.Errorf("the check %w: %s", err, strings.ReplaceAll(printed, "\n", " | "))
	}
	return fmt.Errorf("the check %w", err)
}

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// tail is a writer that keeps only the last checkOutputMax bytes.
type tail []byte

// Write implements io.Writer.
func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = (*t)[max(0, len(*t)-checkOutputMax):]
	return len(p), nil
}

// runShell runs a shell command. On a timeout, it kills the command's whole process group. If the command exits normally, its
// child processes are not killed, because a reload command may have started a server.
func runShell(ctx context.Context, command string, variables []string, output io.Writer, timeout time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cmd := exec.CommandContext(limited, "sh", "-c", command) //nolint:gosec // running the user's command is the purpose
	cmd.Env = append(os.Environ(), variables...)
	cmd.Stdout, cmd.Stderr = output, output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	switch {
	case err == nil, cmd.ProcessState != nil && cmd.ProcessState.Success():
		return nil
	case ctx.Err() == nil && limited.Err() != nil:
		return fmt.Errorf("was killed after %v", timeout)
	default:
		return fmt.Errorf("failed (%w)", err)
	}
}

// ParseSignal parses a signal name, such as HUP or SIGUSR2.
func ParseSignal(name string) (syscall.Signal, error) {
	signal := unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG"))
	if signal == 0 {
		return 0, fmt.Errorf("invalid signal %q: expected a name such as HUP or USR2", name)
	}
	return signal, nil
}

// A Reload notifies an application of changed files, by command or signal. The zero value does nothing.
type Reload struct {
	// Command is run with sh -c.
	Command string
	// Signal is sent to the process whose ID is in PIDFile.
	Signal  syscall.Signal
	PIDFile string
}

// errNotRunning means that there is no process to signal.
var errNotRunning = errors.New("the application is not running")

func (r Reload) run(ctx context.Context, output io.Writer, timeout time.Duration) error {
	if r.Command != "" {
		if err := runShell(ctx, r.Command, nil, output, timeout); err != nil {
			return fmt.Errorf("the reload %w", err)
		}
		return nil
	}
	pid, err := readPID(r.PIDFile)
	if err != nil {
		return err
	}
	if err = syscall.Kill(pid, r.Signal); errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("%w: process %d from %s has exited", errNotRunning, pid, r.PIDFile)
	} else if err != nil {
		return fmt.Errorf("signal process %d from %s: %w", pid, r.PIDFile, err)
	}
	return nil
}

func readPID(path string) (int, error) {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("%w: %s does not exist", errNotRunning, path)
	} else if err != nil {
		return 0, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, 64))
	if err != nil {
		return 0, err
	}
	words := strings.Fields(string(text))
	if len(words) == 0 { // `nginx -t` creates an empty PID file
		return 0, fmt.Errorf("%w: %s is empty", errNotRunning, path)
	}
	pid, err := strconv.ParseInt(words[0], 10, 32)
	if err != nil || pid <= 0 { // kill would interpret these values as process groups
		return 0, fmt.Errorf("%s does not start with a process ID", path)
	}
	return int(pid), nil
}

package docs

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// commandTimeout limits the wait for a command to exit or print its expected output. It is long because one command compiles the whole
// project. It stays below the ten-minute timeout of go test, so that a failure names the command that hung.
const commandTimeout = 8 * time.Minute

// A shell is a terminal session that keeps its state between commands.
type shell struct {
	dir    string
	input  io.Writer
	output *os.File
	lines  *bufio.Reader
	// mark is a random string that the shell prints after each command, to delimit the command's output.
	mark string
	// running maps a command to the background processes that must be stopped once that command has finished.
	running map[string][]string
}

// newShell opens a terminal in the home directory, with flotilla installed.
func newShell(t *testing.T, home *process.Home) *shell {
	t.Helper()
	bin := filepath.Join(home.Dir, "bin")
	require.NoError(t, os.MkdirAll(bin, 0o700))
	require.NoError(t, os.Symlink(process.Program(t), filepath.Join(bin, "flotilla")))
	// Make curl fail on HTTP errors, which it ignores by default.
	require.NoError(t, os.WriteFile(filepath.Join(home.Dir, ".curlrc"), []byte("silent\nshow-error\nfail-with-body\n"), 0o600))
	read, write, err := os.Pipe()
	require.NoError(t, err)
	cmd := exec.Command("bash", "--norc", "--noprofile", "-O", "expand_aliases")
	cmd.Dir = home.Dir
	cmd.Env = home.With("PATH=" + filepath.Join(home.Dir, "go", "bin") + ":" + bin + ":" + os.Getenv("PATH")).Environ()
	cmd.Stdout, cmd.Stderr = write, write
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	input, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	require.NoError(t, write.Close())
	t.Cleanup(func() {
		// The home directory is removed next, which fails if a process still creates files in it.
		require.Eventually(t, func() bool { return !killSession(cmd.Process.Pid) }, commandTimeout, 10*time.Millisecond)
		_ = cmd.Wait()
		_ = read.Close()
		if t.Failed() {
			logServers(t, home.Dir)
		}
	})
	// With job control, each background command has its own process group and receives Ctrl-C. The trap stops those commands if the test is killed.
	_, err = io.WriteString(input, "set -m; set -o pipefail; trap 'for job in $(jobs -p); do kill -KILL -$job; done' EXIT\n")
	require.NoError(t, err)
	return &shell{dir: home.Dir, input: input, output: read, lines: bufio.NewReader(read), mark: rand.Text(), running: make(map[string][]string)}
}

// killSession kills a terminal and everything that was started in it. It reports whether any of those processes was still running.
func killSession(id int) (running bool) {
	const state, session, threads = 0, 3, 17 // the fields after the name, which may contain spaces; see proc(5)
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range stats {
		stat, _ := os.ReadFile(path) // the process may be gone
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err != nil || len(fields) <= threads || fields[session] != strconv.Itoa(id) {
			continue
		}
		_ = syscall.Kill(pid, syscall.SIGKILL)
		// A process is shown as a zombie as soon as its first thread has exited.
		running = running || fields[state] != "Z" || fields[threads] != "1"
	}
	return running
}

// logServers logs the output of the servers that a page started in the background.
func logServers(t *testing.T, dir string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, path := range paths {
		output, _ := os.ReadFile(path)
		t.Logf("%s:\n%s", filepath.Base(path), output)
	}
}

// run runs a command and returns its output and exit code.
func (s *shell) run(t *testing.T, command string) (output string, code int) {
	t.Helper()
	file := filepath.Join(s.dir, ".typed")
	require.NoError(t, os.WriteFile(file, []byte(command+"\n"), 0o600))
	_, err := fmt.Fprintf(s.input, ". %q </dev/null; printf '\\n%%s %%d\\n' %s $?\n", file, s.mark)
	require.NoError(t, err)
	require.NoError(t, s.output.SetReadDeadline(time.Now().Add(commandTimeout)))
	var printed bytes.Buffer
	for {
		line, err := s.lines.ReadString('\n')
		require.NoError(t, err, "%s does not end:\n%s", command, printed.String())
		if status, ended := strings.CutPrefix(line, s.mark+" "); ended {
			code, err := strconv.Atoi(strings.TrimSpace(status))
			require.NoError(t, err)
			return strings.TrimSuffix(printed.String(), "\n"), code
		}
		printed.WriteString(line)
	}
}

// must is like the run method, but requires the command to succeed.
func (s *shell) must(t *testing.T, command string) string {
	t.Helper()
	output, code := s.run(t, command)
	require.Zero(t, code, "%s\n%s", command, output)
	return output
}

// watch starts a long-running command, and waits until its output matches the pattern in `until.shows`. Meanwhile, it runs the command in
// `until.then`, if there is one.
func (s *shell) watch(t *testing.T, command string, until goesOn) {
	t.Helper()
	out := filepath.Join(s.dir, ".printed-"+rand.Text())
	pid := s.must(t, "{ "+command+"\n} >"+out+" 2>&1 &\necho $!")
	pid = strings.TrimSpace(pid[strings.LastIndexByte(strings.TrimSpace(pid), '\n')+1:])
	shown := regexp.MustCompile(until.shows)
	var printed []byte
	require.Eventually(t, func() bool {
		if until.then != "" { // repeated, because the command does not signal when it is ready
			s.must(t, until.then)
		}
		printed, _ = os.ReadFile(out)
		return shown.Match(printed)
	}, commandTimeout, 5*time.Millisecond, "the output of %s does not match %q:\n%s", command, until.shows, lazy{&printed})
	if until.through == "" {
		s.end(t, pid)
		return
	}
	s.running[until.through] = append(s.running[until.through], pid)
}

// lazy is a fmt.Stringer that reads its text only at the time of formatting.
type lazy struct{ text *[]byte }

// String implements fmt.Stringer.
func (l lazy) String() string { return string(*l.text) }

// ended is called after a command has finished. It stops the background processes that had to keep running until then.
func (s *shell) ended(t *testing.T, command string) {
	t.Helper()
	for through, pids := range s.running {
		if strings.Contains(command, through) {
			for _, pid := range pids {
				s.end(t, pid)
			}
			delete(s.running, through)
		}
	}
}

// end sends Ctrl-C to a background process.
func (s *shell) end(t *testing.T, pid string) {
	t.Helper()
	s.run(t, "kill -INT -"+pid+"; wait "+pid)
}

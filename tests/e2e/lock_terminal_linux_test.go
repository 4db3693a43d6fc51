package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/flotillakv/flotilla/tests/process"
)

// A terminal is a pseudo-terminal that a test can type into.
type terminal struct {
	keys *os.File

	mu    sync.Mutex
	shown strings.Builder
}

// Write records the terminal's output.
func (s *terminal) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shown.Write(p)
}

func (s *terminal) text() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shown.String()
}

func (s *terminal) waitFor(t *testing.T, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(s.text(), text) }, time.Minute, 10*time.Millisecond, "%q is not shown", text)
}

func (s *terminal) press(t *testing.T, keys string) {
	t.Helper()
	_, err := s.keys.WriteString(keys)
	require.NoError(t, err)
}

// runScript runs a bash script on a terminal, with the flotilla command available. The returned channel is closed when the script exits.
func runScript(t *testing.T, home *process.Home, script string) (s *terminal, ended <-chan struct{}) {
	t.Helper()
	keys, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	require.NoError(t, err)
	t.Cleanup(func() { _ = keys.Close() })
	require.NoError(t, unix.IoctlSetPointerInt(int(keys.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(keys.Fd()), unix.TIOCGPTN)
	require.NoError(t, err)
	screen, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	require.NoError(t, err)
	defer screen.Close()

	cmd := exec.Command("bash", "-c", `flotilla() { "$PROGRAM" "$@"; }; `+script)
	cmd.Dir = home.Dir
	cmd.Env = home.With("PROGRAM=" + process.Program(t)).Environ()
	cmd.Stdin, cmd.Stdout, cmd.Stderr = screen, screen, screen
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Pdeathsig: syscall.SIGKILL}
	require.NoError(t, cmd.Start())
	s = &terminal{keys: keys}
	go func() {
		shown := make([]byte, 1024)
		for {
			n, err := keys.Read(shown)
			if err != nil {
				return // all processes have closed the terminal
			}
			_, _ = s.Write(shown[:n])
		}
	}()
	done := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(done)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-done
		if t.Failed() {
			t.Logf("the terminal shows:\n%s", s.text())
		}
	})
	return s, done
}

func waitEnd(t *testing.T, ended <-chan struct{}) {
	t.Helper()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		require.Fail(t, "the script did not exit")
	}
}

const ctrlC = "\x03"

// TestLockCommandPreservesTerminalBehavior checks that programs behave the same on a terminal whether or not `flotilla lock` runs them.
func TestLockCommandPreservesTerminalBehavior(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home := node.Home
	ns := node.Client(t).Namespace("default")

	t.Run("Ctrl-C ends a script", func(t *testing.T) {
		t.Parallel()
		s, ended := runScript(t, home, `for i in 1 2; do flotilla lock a -- sh -c "echo round $i; exec sleep 1000"; done; echo over`)
		s.waitFor(t, "round 1")
		s.press(t, ctrlC)
		waitEnd(t, ended)
		require.NotContains(t, s.text(), "round 2")
		require.NotContains(t, s.text(), "over")
	})
	t.Run("Ctrl-C ends a script that waits", func(t *testing.T) {
		t.Parallel()
		_, err := ns.Locks.Acquire(t.Context(), "b", nil)
		require.NoError(t, err)
		s, ended := runScript(t, home, `for i in 1 2; do flotilla lock b -- true; echo "ended $i"; done`)
		s.waitFor(t, "waiting for")
		s.press(t, ctrlC)
		waitEnd(t, ended)
		require.NotContains(t, s.text(), "ended")
	})
	t.Run("an ignored signal stays ignored", func(t *testing.T) {
		t.Parallel()
		s, ended := runScript(t, home, `trap "" INT; flotilla lock e -- sh -c 'kill -INT $$; echo alive'`)
		waitEnd(t, ended)
		s.waitFor(t, "alive")
	})
	t.Run("a pager reads keys", func(t *testing.T) {
		t.Parallel()
		s, ended := runScript(t, home,
			`flotilla lock c -- sh -c "echo begun; exec sleep 1000" | (read line; echo "$line"; read key < /dev/tty; echo "pressed $key"; read rest)`)
		s.waitFor(t, "begun")
		s.press(t, "k\n")
		s.waitFor(t, "pressed k")
		s.press(t, ctrlC)
		waitEnd(t, ended)
	})
	t.Run("the command reads keys", func(t *testing.T) {
		t.Parallel()
		s, ended := runScript(t, home, `flotilla lock d -- sh -c 'echo begun; read key; echo "pressed $key"'`)
		s.waitFor(t, "begun")
		s.press(t, "k\n")
		waitEnd(t, ended)
		s.waitFor(t, "pressed k")
	})
}

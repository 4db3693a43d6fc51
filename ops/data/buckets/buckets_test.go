package buckets

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestMain puts the test binary in PATH as a stand-in for flotilla-buckets, the helper binary that accesses object storage.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == ProgramName {
		caller, err := Caller()
		exitOn(err)
		Serve(caller, func(context.Context, *url.URL) (Objects, error) { return pretended{}, nil })
		return
	}
	self, err := os.Executable()
	exitOn(err)
	dir, err := os.MkdirTemp("", "buckets")
	exitOn(err)
	exitOn(os.Symlink(self, filepath.Join(dir, ProgramName)))
	exitOn(os.Setenv("PATH", dir))
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// pretended is a fake bucket in which an object's name selects its behavior.
type pretended struct {
	Store
	NoLocks
}

func (pretended) Read(_ context.Context, name string, take func(int)) ([]byte, error) {
	switch name {
	case "pid":
		return []byte(strconv.Itoa(os.Getpid())), nil
	case "dies":
		take(4)
		os.Exit(1)
	case "panics":
		panic("at an address")
	case "breaks late":
		take(4)
		return nil, &Failure{Text: strings.Repeat("é\n", 1<<20), Status: 503, Code: "SlowDown"}
	}
	return []byte(name), nil
}

func openPretended(t *testing.T) (objects Objects, pid func() int) {
	t.Helper()
	objects, err := Open(t.Context(), &url.URL{Scheme: SchemeS3, Host: "ships"})
	require.NoError(t, err)
	return objects, func() int {
		text, err := objects.Read(t.Context(), "pid", nil)
		require.NoError(t, err)
		pid, err := strconv.Atoi(string(text))
		require.NoError(t, err)
		return pid
	}
}

func TestHelperProcessIsRestartedAfterACrash(t *testing.T) {
	t.Parallel()
	objects, pid := openPretended(t)
	first := pid()
	require.Equal(t, first, pid(), "one program serves all requests")
	_, err := objects.Read(t.Context(), "dies", nil)
	failure, ok := errors.AsType[*Failure](err)
	require.True(t, ok, "a truncated response is a failure: %v", err)
	require.True(t, failure.Interrupted)
	require.NotEqual(t, first, pid())
}

func TestHelperProcessExitsWhenItsConnectionCloses(t *testing.T) {
	t.Parallel()
	objects, pid := openPretended(t)
	running := pid()
	c, ok := objects.(*client)
	require.True(t, ok)
	require.Eventually(t, func() bool {
		c.transport.CloseIdleConnections()
		return syscall.Kill(running, 0) != nil
	}, time.Minute, time.Millisecond)
	require.NotEqual(t, running, pid())
}

func TestErrorsAndObjectNamesPassThroughTheHelperProcessIntact(t *testing.T) {
	t.Parallel()
	objects, pid := openPretended(t)
	first, told := pid(), 0
	_, err := objects.Read(t.Context(), "breaks late", func(bytes int) { told = bytes })
	failure, ok := errors.AsType[*Failure](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, []any{4, 503, "SlowDown"}, []any{told, failure.Status, failure.Code})
	_, err = objects.Read(t.Context(), "panics", nil)
	require.ErrorContains(t, err, "cannot use this address (at an address)")
	const odd = "a/../b?c=d&e#f %41+\xff\n"
	name, err := objects.Read(t.Context(), odd, nil)
	require.NoError(t, err)
	require.Equal(t, odd, string(name))
	require.Equal(t, first, pid())

	c, ok := objects.(*client)
	require.True(t, ok)
	_, err = c.ask(t.Context(), "/0/open", url.Values{}, nil, nil)
	require.ErrorContains(t, err, "have different versions")
}

func TestHelperIsNotBuiltFromSourcesThatOtherUsersCanChange(t *testing.T) {
	t.Parallel()
	root := filepath.Join(t.TempDir(), "clone")
	require.ErrorContains(t, checkSources(root), "source code is not on this machine")
	require.NoError(t, os.MkdirAll(filepath.Join(root, "ops", "cmd", ProgramName), 0o755))
	require.NoError(t, checkSources(root))
	for _, dir := range []string{root, filepath.Dir(root)} {
		require.NoError(t, os.Chmod(dir, 0o777))
		require.ErrorContains(t, checkSources(root), "another user can change the sources in "+dir)
		require.NoError(t, os.Chmod(dir, 0o755))
	}
	if os.Geteuid() == 0 {
		require.NoError(t, os.Chown(root, 12345, 12345))
		require.ErrorContains(t, checkSources(root), "another user")
	}
}

func TestErrorExplainsAMissingHelperBinary(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	_, err := Open(t.Context(), &url.URL{Scheme: SchemeS3, Host: "ships"})
	require.ErrorContains(t, err, "requires flotilla-buckets next to flotilla or in PATH")
}

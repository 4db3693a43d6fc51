package gosdk

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/sdk/go/flotillatest"
	"github.com/flotillakv/flotilla/tests/process"
)

// abandonVariable names an environment variable that makes the test binary start a node, print the node's URL and wait to be killed.
const abandonVariable = "FLOTILLATEST_ABANDON"

func TestMain(m *testing.M) {
	if os.Getenv(abandonVariable) != "" {
		node, err := flotillatest.Run(context.Background(), flotillatest.Config{})
		if err != nil {
			panic(err)
		}
		fmt.Println(node.URL)
		_, _ = os.Stdin.Read(make([]byte, 1))
		return
	}
	os.Exit(process.Main(m))
}

func isListening(url string) bool {
	conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	if err == nil {
		conn.Close()
	}
	return err == nil
}

func TestNamespaceTestHelperLeavesNoFilesBehind(t *testing.T) {
	home, tmp := t.TempDir(), t.TempDir()
	t.Setenv("FLOTILLA_PROGRAM", process.Program(t))
	t.Setenv("FLOTILLA_NODES", "not a number") // the node must ignore the developer's settings
	t.Setenv("HOME", home)
	t.Setenv("XDG_CONFIG_HOME", home)
	t.Setenv("TMPDIR", tmp)

	t.Run("application test", func(t *testing.T) {
		ns := flotillatest.Namespace(t)
		_, err := ns.KV.Put(t.Context(), "greeting", []byte("hello"), nil)
		require.NoError(t, err)
		kv, err := ns.KV.Get(t.Context(), "greeting", nil)
		require.NoError(t, err)
		require.Equal(t, "hello", string(kv.Value))
	})

	for _, dir := range []string{home, tmp} {
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, entries)
	}
}

func TestTestsOnASharedNodeAreIsolated(t *testing.T) {
	t.Parallel()
	node, err := flotillatest.Run(t.Context(), flotillatest.Config{Program: process.Program(t)})
	require.NoError(t, err)
	t.Cleanup(node.Close)
	create := func(t *testing.T, ns *flotilla.Namespace) {
		t.Helper()
		_, err := ns.KV.Put(t.Context(), "key", nil, &flotilla.PutOptions{IfAbsent: true})
		require.NoError(t, err)
	}

	create(t, node.Namespace(t))
	var finished *flotilla.Namespace
	t.Run("another test", func(t *testing.T) {
		finished = node.Namespace(t)
		create(t, finished)
	})
	for ns, err := range node.Client.Namespaces(t.Context()) {
		require.NoError(t, err)
		require.NotEqual(t, finished.Name, ns.Name)
	}

	require.True(t, isListening(node.EtcdURL))
	node.Close()
	_, err = node.Client.WhoAmI(t.Context())
	require.Error(t, err)
}

func TestStartupErrorOfATestNodeIncludesTheCause(t *testing.T) {
	t.Parallel()
	_, err := flotillatest.Run(t.Context(), flotillatest.Config{Program: filepath.Join(t.TempDir(), "missing")})
	require.ErrorContains(t, err, "set FLOTILLA_PROGRAM")

	_, err = flotillatest.Run(t.Context(), flotillatest.Config{Program: process.Program(t), Flags: []string{"--no-such-flag"}})
	require.ErrorContains(t, err, "--no-such-flag")

	_, err = flotillatest.Run(t.Context(), flotillatest.Config{Flags: []string{"--data-dir", t.TempDir()}})
	require.ErrorContains(t, err, "--data-dir is not supported")

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = flotillatest.Run(canceled, flotillatest.Config{Program: process.Program(t)})
	require.ErrorIs(t, err, context.Canceled)
}

func TestNodeStopsWhenTheTestBinaryIsKilled(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("only Linux can kill a process when its parent exits")
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), abandonVariable+"=1", "FLOTILLA_PROGRAM="+process.Program(t), "TMPDIR="+t.TempDir())
	_, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	line, err := bufio.NewReader(stdout).ReadString('\n')
	require.NoError(t, err)

	url := strings.TrimSpace(line)
	require.True(t, isListening(url))
	require.NoError(t, cmd.Process.Kill())
	require.Error(t, cmd.Wait())
	require.Eventually(t, func() bool { return !isListening(url) }, time.Minute, 10*time.Millisecond)
}

func TestCloseStopsANodeThatWasStartedByAWrapperScript(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("the node has its own process group only on Linux")
	}
	wrapper := filepath.Join(t.TempDir(), "wrapper")
	// A child process writes the script. If this process wrote it, a concurrent fork could inherit the open file, and running the script
	// would fail with "text file busy".
	run(t, "", nil, "sh", "-c", `printf '#!/bin/sh\n"%s" "$@"\nexit\n' "$1" >"$2" && chmod +x "$2"`, "sh", process.Program(t), wrapper)
	node, err := flotillatest.Run(t.Context(), flotillatest.Config{Program: wrapper})
	require.NoError(t, err)
	node.Close()
	require.Eventually(t, func() bool { return !isListening(node.URL) }, time.Minute, 10*time.Millisecond)
}

func TestNodeUsesTheConfiguredTenantPlan(t *testing.T) {
	t.Parallel()
	_, err := flotillatest.Run(t.Context(), flotillatest.Config{Program: process.Program(t), Plan: "gold"})
	require.ErrorContains(t, err, `unknown plan "gold"`)
	node, err := flotillatest.Run(t.Context(), flotillatest.Config{Program: process.Program(t), Plan: "free", Flags: []string{"--data-shards", "1"}})
	require.NoError(t, err)
	defer node.Close()
	report, err := node.Client.QuotaUsage(t.Context())
	require.NoError(t, err)
	require.Contains(t, report.Quotas, flotilla.QuotaUsage{Limit: "namespaces_max", Used: 1, Max: 10})
}

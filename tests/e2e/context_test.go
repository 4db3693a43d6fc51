package e2e

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// The helper "in" returns a copy of the test's process.Home with a different working directory.
func in(t *testing.T, home *process.Home, parts ...string) *process.Home {
	t.Helper()
	directory := filepath.Join(append([]string{home.Dir}, parts...)...)
	require.NoError(t, os.MkdirAll(directory, 0o700))
	account := home.With("HOME="+home.Dir, "XDG_CONFIG_HOME="+filepath.Join(home.Dir, "config"))
	account.Dir = directory
	return account
}

// TestCommandsUseTheDevNodeOfTheCurrentDirectory checks that commands prefer the dev node of the current directory. Elsewhere they use
// the most recently started dev node, and commands that write print which node they chose.
func TestCommandsUseTheDevNodeOfTheCurrentDirectory(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		account := process.NewHome(t)
		shop, game := in(t, account, "shop"), in(t, account, "game")
		nodes := map[string]*process.Process{
			"shop": shop.Dev(t, filepath.Join(shop.Dir, "flotilla-data")), "game": game.Dev(t, filepath.Join(game.Dir, "data")),
		}
		for name, node := range nodes {
			curlOf(node).put(t, "/v1/kv/k", name).ok(t)
		}
		require.Equal(t, "shop", shop.Run(t, "kv", "get", "k").Stdout)
		require.Equal(t, "shop", in(t, account, "shop", "src", "api").Run(t, "kv", "get", "k").Stdout)
		require.Equal(t, "game", game.Run(t, "kv", "get", "k").Stdout, "the data directory may have any name")
		require.Equal(t, "game", in(t, account, "elsewhere").Run(t, "kv", "get", "k").Stdout, "the most recently started node is used")
		require.Equal(t, "shop", game.Run(t, "kv", "get", "k", "--data-dir", filepath.Join("..", "shop", "flotilla-data")).Stdout)
		require.Contains(t, game.Run(t, "kv", "get", "k", "--data-dir", "nowhere").Stderr, "no dev node has run in nowhere")

		require.Empty(t, shop.Run(t, "kv", "put", "other", "1").Stderr, "no notice is printed for the current directory's node")
		far := in(t, account, "elsewhere").Run(t, "kv", "delete", "other").Stderr
		require.Contains(t, far, "using the dev node in "+filepath.Join(game.Dir, "data")+", tenant dev")
		require.Contains(t, in(t, account, "elsewhere").Run(t, "tenant", "create", "acme").Stderr, "using the dev node in "+game.Dir)
		require.Empty(t, in(t, account, "elsewhere").Run(t, "tenant", "list").Stderr)

		nodes["game"].Stop(t)
		require.Equal(t, "shop", in(t, account, "elsewhere").Run(t, "kv", "get", "k").Stdout, "a stopped node is skipped")
	})
}

// The current directory's dev node is stopped. Commands may then use another directory's dev node only if the user selects it.
func TestCLIDoesNotFallBackToAnotherProjectsDevNode(t *testing.T) {
	t.Parallel()
	account := process.NewHome(t)
	shop, game := in(t, account, "shop"), in(t, account, "game")
	running, stopped := shop.Dev(t, filepath.Join(shop.Dir, "flotilla-data")), game.Dev(t, filepath.Join(game.Dir, "flotilla-data"))
	curlOf(running).put(t, "/v1/kv/k", "shop").ok(t)
	stopped.Stop(t)
	for _, home := range []*process.Home{game, in(t, account, "game", "src")} {
		read := home.Run(t, "kv", "get", "k")
		require.Empty(t, read.Stdout)
		require.Equal(t, tryAgain, read.Code)
		require.Contains(t, read.Stderr, "the dev node in "+stopped.DataDir+" is not running")
		for _, line := range [][]string{{"kv", "put", "k", "game"}, {"tenant", "create", "acme"}, {"namespace", "create", "new", "--tenant", "dev"}} {
			refused := home.Run(t, line...)
			require.NotZero(t, refused.Code)
			require.Contains(t, refused.Stderr, "nothing was changed: the dev node in "+stopped.DataDir+" is not running")
		}
	}
	refused := game.Run(t, "kv", "put", "k", "game")
	require.Equal(t, tryAgain, refused.Code, "the exit code is the same as for an unreachable node")
	require.Contains(t, refused.Stderr, "start it with `flotilla dev`, or select another node with --data-dir or --context")
	require.Contains(t, in(t, account, "game", "src").Run(t, "kv", "put", "k", "game").Stderr, "`flotilla dev --data-dir "+stopped.DataDir+"`")
	require.Equal(t, "shop", shop.Run(t, "kv", "get", "k").Stdout)

	require.Zero(t, game.Run(t, "kv", "put", "k", "1", "--data-dir", running.DataDir).Code)
	require.Zero(t, game.Run(t, "kv", "put", "k", "2", "--api-url", running.Info.APIURL).Code)
	require.Zero(t, game.With("FLOTILLA_API_URL="+running.Info.APIURL, "FLOTILLA_API_KEY="+running.Info.APIKey).Run(t, "kv", "put", "k", "3").Code)
	require.Zero(t, game.Run(t, "context", "set", "shop", "--api-url", running.Info.APIURL, "--api-key", running.Info.APIKey).Code)
	require.Zero(t, game.Run(t, "kv", "put", "k", "4", "--context", "shop").Code)
}

// A stopped node's API key must not be sent, because another process may now own the node's port.
func TestAPIKeyOfAStoppedNodeIsNotSent(t *testing.T) {
	t.Parallel()
	home := process.NewHome(t)
	node := home.Dev(t, filepath.Join(home.Dir, "flotilla-data"))
	require.Zero(t, home.Run(t, "kv", "put", "k", "1").Code)
	node.Stop(t)
	var asked atomic.Int32
	for _, url := range []string{node.Info.APIURL, node.Info.OpsURL} {
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", strings.TrimPrefix(url, "http://"))
		require.NoError(t, err)
		other := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Add(1) })}
		var serving sync.WaitGroup
		serving.Go(func() { _ = other.Serve(listener) }) // Serve returns when the listener is closed
		t.Cleanup(func() {
			require.NoError(t, other.Close())
			serving.Wait()
		})
	}
	for _, line := range [][]string{
		{"kv", "get", "k"},
		{"kv", "put", "k", "2"},
		{"kv", "get", "k", "--data-dir", "flotilla-data"},
		{"kv", "get", "k", "--api-url", node.Info.APIURL},
		{"tenant", "list"},
	} {
		got := home.Run(t, line...)
		require.Equal(t, tryAgain, got.Code, "%v: %s", line, got.Stderr)
		require.Contains(t, got.Stderr, "is not running; start it with `flotilla dev", line)
	}
	require.Zero(t, asked.Load())
	elsewhere := home.Run(t, "kv", "get", "k", "--api-url", "http://127.0.0.1:1")
	require.Contains(t, elsewhere.Stderr, "no API key", "the dev node's key is not used for another URL")
	require.Contains(t, home.Run(t, "context", "list").Stdout, node.Info.APIURL)
}

// Older CLI versions drop the list of dev nodes when they rewrite context.json, so the CLI must find a dev node without that list.
func TestDevNodeIsFoundEvenIfTheContextFileDoesNotListIt(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		account := process.NewHome(t)
		shop, game := in(t, account, "shop"), in(t, account, "game")
		node, other := shop.Dev(t, filepath.Join(shop.Dir, "flotilla-data")), game.Dev(t, filepath.Join(game.Dir, "flotilla-data"))
		curlOf(node).put(t, "/v1/kv/k", "shop").ok(t)
		earlier := `{"dev_file":"` + filepath.Join(other.DataDir, "dev.json") + `"}`
		require.NoError(t, os.WriteFile(filepath.Join(account.Dir, "config", "flotilla", "context.json"), []byte(earlier), 0o600))
		require.Equal(t, "shop", in(t, account, "shop", "src").Run(t, "kv", "get", "k").Stdout)

		file := filepath.Join(node.DataDir, "dev.json")
		require.NoError(t, os.Chmod(file, 0o644)) // the file mode after a Git checkout
		got := shop.Run(t, "kv", "get", "k")
		require.Equal(t, notFound, got.Code, "a dev.json that is not private is ignored")
	})
}

// The "using the dev node in ..." notice is not printed for read-only commands, or when --api-url points to a different node.
func TestDevNodeNoticeIsPrintedOnlyForWritesToThatNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		account, other := process.NewHome(t), process.Dev(t)
		shop, elsewhere := in(t, account, "shop"), in(t, account, "elsewhere")
		node := shop.Dev(t, filepath.Join(shop.Dir, "flotilla-data"))
		require.Contains(t, elsewhere.Run(t, "kv", "put", "a", "1").Stderr, "using the dev node in "+node.DataDir)
		for _, line := range [][]string{{"kv", "export"}, {"key", "token"}} {
			got := elsewhere.Run(t, line...)
			require.Zero(t, got.Code)
			require.Empty(t, got.Stderr)
		}
		got := shop.Run(t, "kv", "put", "a", "1", "--api-url", other.Info.APIURL)
		require.Equal(t, usage, got.Code)
		require.Contains(t, got.Stderr, "no API key")
		require.NotContains(t, got.Stderr, "using the")
		require.NotContains(t, elsewhere.Run(t, "kv", "put", "a", "1", "--api-url", other.Info.APIURL).Stderr, "using the")
	})
}

func TestNamedContexts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.NewHome(t)
		node := home.Dev(t, filepath.Join(home.Dir, "flotilla-data"))
		other := process.Dev(t)
		curlOf(node).put(t, "/v1/kv/k", "dev").ok(t)
		curlOf(other).put(t, "/v1/kv/k", "other").ok(t)
		require.NoError(t, os.WriteFile(filepath.Join(home.Dir, "key"), []byte("\ufeff"+other.Info.APIKey+"\r\n"), 0o600))
		run := func(code int, args ...string) process.Result {
			t.Helper()
			got := home.Run(t, args...)
			require.Equal(t, code, got.Code, "%v: %s%s", args, got.Stdout, got.Stderr)
			return got
		}
		run(0, "context", "set", "production", "--api-url", other.Info.APIURL, "--api-token-file", "key")
		require.Equal(t, "dev", run(0, "kv", "get", "k").Stdout, "it is not in use yet")
		require.Equal(t, "other", run(0, "kv", "get", "k", "--context", "production").Stdout)
		run(0, "context", "use", "production")
		require.Equal(t, "other", run(0, "kv", "get", "k").Stdout)
		require.Contains(t, run(0, "kv", "put", "k", "new").Stderr, "using the context production")
		require.Equal(t, "dev", run(0, "kv", "get", "k", "--context", "dev").Stdout)
		require.Regexp(t, `(?m)^\*\s+production\s+`+other.Info.APIURL, run(0, "context", "list").Stdout)
		require.Equal(t, "dev", home.With("FLOTILLA_CONTEXT=dev").Run(t, "kv", "get", "k").Stdout)

		run(usage, "context", "use", "nowhere")
		run(usage, "kv", "get", "k", "--context", "nowhere")
		run(usage, "context", "set", "dev", "--api-url", other.Info.APIURL)
		run(usage, "context", "set", "Über", "--api-url", other.Info.APIURL)
		home.Dev(t, filepath.Join(home.Dir, "another"))
		require.Equal(t, "new", run(0, "kv", "get", "k").Stdout, "starting a dev node does not change the current context")
		run(0, "context", "delete", "production")
		run(0, "kv", "get", "k", "--data-dir", "flotilla-data")
	})
}

// The --context flag overrides the URLs and credentials in the environment, which here belong to another cluster.
func TestCommandLineOverridesEnvironment(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.NewHome(t)
		node, other := home.Dev(t, filepath.Join(home.Dir, "flotilla-data")), process.Dev(t)
		curlOf(node).put(t, "/v1/kv/k", "dev").ok(t)
		curlOf(other).put(t, "/v1/kv/k", "other").ok(t)
		named := home.Run(t, "context", "set", "other", "--api-url", other.Info.APIURL, "--api-key", other.Info.APIKey, "--ops-url", other.Info.OpsURL, "--operator-token-file", other.Info.OperatorFile)
		require.Zero(t, named.Code, named.Stderr)
		operator, err := os.ReadFile(node.Info.OperatorFile)
		require.NoError(t, err)
		exported := home.With("FLOTILLA_API_URL="+node.Info.APIURL, "FLOTILLA_API_KEY="+node.Info.APIKey, "FLOTILLA_OPERATOR_TOKEN="+string(operator), "FLOTILLA_OPS_URL="+node.Info.OpsURL)
		require.Equal(t, "dev", exported.Run(t, "kv", "get", "k").Stdout)
		require.Equal(t, "other", exported.Run(t, "kv", "get", "k", "--context", "other").Stdout)
		made := exported.Run(t, "tenant", "create", "acme", "--context", "other")
		require.Zero(t, made.Code, made.Stderr)
		require.NotContains(t, exported.Run(t, "tenant", "list").Stdout, "acme")
		require.Contains(t, exported.Run(t, "tenant", "list", "--context", "other").Stdout, "acme")

		require.Zero(t, exported.Run(t, "context", "set", "bare", "--api-url", other.Info.APIURL).Code)
		bare := exported.Run(t, "kv", "get", "k", "--context", "bare")
		require.Equal(t, usage, bare.Code, "the context must not store the API key from the environment")
		require.Contains(t, exported.Run(t, "context", "use", "other").Stderr, "FLOTILLA_API_URL is set")
	})
}

package cli

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWatchCommandReportsAConnectionFailureOnce(t *testing.T) {
	t.Parallel()
	says, stderr := io.Pipe()
	env := &Env{In: strings.NewReader(""), Out: io.Discard, Err: stderr, LookupEnv: func(string) (string, bool) { return "", false }}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan int, 1)
	go func() {
		ended <- Main(ctx, env, []string{"kv", "watch", "a", "--api-url", "http://127.0.0.1:1", "--api-key", "k"})
		_ = stderr.Close()
	}()
	lines := bufio.NewScanner(says)
	require.True(t, lines.Scan())
	require.Contains(t, lines.Text(), "connection refused")
	cancel()
	require.False(t, lines.Scan(), "the error must not be repeated: %s", lines.Text())
	require.Zero(t, <-ended)
}

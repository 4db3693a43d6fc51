package hostile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// roundInterval keeps the neighbor within the free plan's request rate.
	roundInterval = 100 * time.Millisecond
	// These variables make the test binary act as the neighbor.
	urlVariable, keyVariable = "FLOTILLA_NEIGHBOR_URL", "FLOTILLA_NEIGHBOR_KEY"
)

// startNeighbor starts the quiet tenant, and waits until it holds its lock. The returned function stops it, and requires that nothing has
// disturbed it. It runs in a process of its own, because the hostile tenant's goroutines would otherwise delay its client.
func startNeighbor(t *testing.T, url, key string) (check func()) {
	t.Helper()
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Env = []string{urlVariable + "=" + url, keyVariable + "=" + key}
	process.EndWithTest(cmd)
	var report bytes.Buffer
	cmd.Stderr = &report
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	wait := sync.OnceValue(cmd.Wait)
	t.Cleanup(func() { _ = wait() })
	if _, err := stdout.Read(make([]byte, 1)); err != nil {
		require.NoError(t, wait(), "%s", &report)
	}
	return func() {
		require.NoError(t, stdin.Close())
		require.NoError(t, wait(), "the quiet tenant was disturbed: %s", &report)
		t.Log(strings.TrimSpace(report.String()))
	}
}

// A neighbor is the quiet tenant. It holds a lock, and makes a few small calls per round. Its client never retries by itself, so that
// each failure shows.
type neighbor struct {
	*flotilla.Namespace
	rounds  int
	longest time.Duration
}

// runNeighbor is the neighbor's process. It writes to stdout once it holds its lock, and runs until stdin is closed.
func runNeighbor(ctx context.Context, url, key string) error {
	client, err := flotilla.New(flotilla.Config{URL: url, APIKey: key, AttemptsMax: 1})
	if err != nil {
		return err
	}
	defer client.Close()
	n := &neighbor{Namespace: client.Namespace("default")}
	lock, err := n.Locks.Acquire(ctx, "held", &flotilla.AcquireOptions{TTL: 5 * time.Second})
	if err != nil {
		return err
	}
	fmt.Println()
	running, stop := context.WithCancel(ctx)
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	for ; err == nil && sleep(running, roundInterval); n.rounds++ {
		err = n.round(ctx)
	}
	fmt.Fprintf(os.Stderr, "the quiet tenant's longest call in %d rounds took %s\n", n.rounds, n.longest.Round(time.Millisecond))
	return errors.Join(err, lock.Err(), lock.Release(ctx))
}

func (n *neighbor) round(ctx context.Context) error {
	var message *flotilla.Message
	for _, call := range []struct {
		name string
		do   func() error
	}{
		{"add", func() error { return n.add(ctx, n.rounds) }},
		{"retry of an earlier add", func() error { return n.add(ctx, n.rounds/2) }},
		{"get", func() error {
			kv, err := n.KV.Get(ctx, "counter", nil)
			if err == nil && string(kv.Value) != strconv.Itoa(n.rounds+1) {
				return fmt.Errorf("the counter is %s after %d different request IDs", kv.Value, n.rounds+1)
			}
			return err
		}},
		{"send", func() error {
			_, err := n.Queue("q").Send(ctx, []byte("job"), &flotilla.SendOptions{Delay: time.Millisecond})
			return err
		}},
		{"receive", func() error {
			soon, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			messages, err := n.Queue("q").Receive(soon, nil)
			if err == nil {
				message = messages[0]
			}
			return err
		}},
		{"ack", func() error { return message.Ack(ctx) }},
	} {
		began := time.Now()
		if err := call.do(); err != nil {
			return fmt.Errorf("%s in round %d, after %s: %w", call.name, n.rounds, time.Since(began), err)
		}
		n.longest = max(n.longest, time.Since(began))
	}
	return nil
}

// add increments the counter, unless the request of that round has already been applied.
func (n *neighbor) add(ctx context.Context, round int) error {
	_, err := n.KV.Add(ctx, "counter", 1, &flotilla.AddOptions{RequestID: fmt.Sprint("round-", round)})
	return err
}

package e2e

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// TestNodeKeepsWorkingIfNobodyReadsItsLogOutput checks that a node can serve and shut down even if its log output is not read.
func TestNodeKeepsWorkingIfNobodyReadsItsLogOutput(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(t *testing.T) *os.File{
		"full disk": func(t *testing.T) *os.File {
			t.Helper()
			file, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
			if err != nil {
				t.Skip("this system has no /dev/full")
			}
			return file
		},
		"the reader takes nothing": func(t *testing.T) *os.File {
			t.Helper()
			r, w, err := os.Pipe()
			require.NoError(t, err)
			t.Cleanup(func() { _ = r.Close() })
			require.NoError(t, w.SetWriteDeadline(time.Now().Add(10*time.Millisecond)))
			for err == nil {
				_, err = w.Write(make([]byte, 4<<10))
			}
			require.ErrorIs(t, err, os.ErrDeadlineExceeded)
			return w // the pipe is full
		},
		"the reader has gone": func(t *testing.T) *os.File {
			t.Helper()
			r, w, err := os.Pipe()
			require.NoError(t, err)
			require.NoError(t, r.Close())
			return w
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			to := open(t)
			defer to.Close()
			node := process.DevUnread(t, to)
			c := curlOf(node)
			c.put(t, "/v1/kv/k", "v").ok(t)
			require.Equal(t, "v", c.get(t, "/v1/kv/k").ok(t).body)
			node.Stop(t)
		})
	}
}

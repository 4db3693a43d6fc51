package lossy_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/lossy"
)

// reader is a fake destination for the writer.
type reader struct {
	gone chan struct{} // if set, writes block until it is closed

	mu   sync.Mutex
	room int // the remaining capacity in bytes; negative means unlimited
	text strings.Builder
}

func (r *reader) Write(p []byte) (int, error) {
	if r.gone != nil {
		<-r.gone
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.room < 0 {
		return r.text.Write(p)
	}
	n := min(len(p), r.room)
	r.room -= n
	r.text.Write(p[:n])
	if n < len(p) {
		return n, errors.New("no space left on device")
	}
	return n, nil
}

func (r *reader) setRoom(bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.room = bytes
}

func (r *reader) read() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

func notice(lines int) []byte { return fmt.Appendf(nil, "%d lost\n", lines) }

func TestLinesReachTheDestination(t *testing.T) {
	t.Parallel()
	r := &reader{room: -1}
	w := lossy.New(r, notice)
	var want strings.Builder
	for i := range 1000 {
		fmt.Fprintln(w, i)
		fmt.Fprintln(&want, i)
	}
	w.Close(time.Minute)
	require.Equal(t, want.String(), r.read())
}

// Excess output is dropped, and the loss is reported.
func TestStalledReaderDoesNotBlockWriters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &reader{room: -1, gone: make(chan struct{})}
		w := lossy.New(r, notice)
		fmt.Fprintln(w, "first")
		synctest.Wait()
		line := strings.Repeat("x", 1<<19-1) + "\n"
		for range 5 {
			fmt.Fprint(w, line)
		}
		close(r.gone)
		synctest.Wait()
		fmt.Fprintln(w, "last")
		w.Close(time.Second)
		require.Equal(t, "first\n3 lost\n"+line+line+"last\n", r.read())
	})
}

func TestCloseDoesNotWaitForever(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &reader{room: -1, gone: make(chan struct{})}
		w := lossy.New(r, notice)
		fmt.Fprintln(w, "first")
		began := time.Now()
		w.Close(time.Second)
		require.Equal(t, time.Second, time.Since(began))
		fmt.Fprintln(w, "after the end")
		close(r.gone)
	})
}

// A partially written line does not corrupt later lines.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &reader{room: 8}
		w := lossy.New(r, notice)
		for _, line := range []string{"first", "second", "third"} {
			fmt.Fprintln(w, line)
			synctest.Wait()
		}
		r.setRoom(-1)
		fmt.Fprintln(w, "fourth")
		w.Close(time.Second)
		require.Equal(t, "first\nse\n2 lost\nfourth\n", r.read())
	})
}

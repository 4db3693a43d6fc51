package host_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
)

// heldFlushes is a file system that blocks flushes. For each file that a flush creates, it sends a new channel to the test through its
// "held" field. The flush continues when the test closes that new channel.
type heldFlushes struct {
	vfs.FS
	holding atomic.Bool
	held    chan chan struct{}
}

func (h *heldFlushes) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == "pebble-memtable-flush" && h.holding.Load() {
		resume := make(chan struct{})
		h.held <- resume
		<-resume
	}
	return h.FS.Create(name, category)
}

func startWithHeldFlushes(t *testing.T) (*group, *host.Host, *heldFlushes) {
	t.Helper()
	files := &heldFlushes{FS: fakeclock.FS(), held: make(chan chan struct{}, 1)}
	g := newGroup(t, host.Config{})
	g.stores = map[string]store.Config{"01": {FS: files}}
	h := g.again("01", 1)
	g.put([]*host.Host{h}, "a", "first")
	files.holding.Store(true)
	return g, h, files
}

func TestWritesContinueDuringALogCompaction(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g, h, files := startWithHeldFlushes(t)
		defer files.holding.Store(false)
		compacted := make(chan host.Shortened, 1)
		go func() {
			result, err := h.ShortenLog(g.ctx(), dataShard)
			if err != nil {
				t.Error(err)
			}
			compacted <- result
		}()

		for flushes := 0; ; flushes++ {
			select {
			case resume := <-files.held:
				g.put([]*host.Host{h}, "a", fmt.Sprint("during flush ", flushes))
				require.Empty(t, compacted, "the log is compacted only after the flush")
				close(resume)
			case result := <-compacted:
				require.Equal(t, 2, flushes, "the write during the first flush is part of the snapshot, so it needs a second flush")
				require.NotZero(t, result.Durable)
				return
			}
		}
	})
}

// The Raft library requests a flush every three minutes. Writes must continue while that flush runs.
func TestWritesDoNotWaitForPeriodicFlushes(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g, h, files := startWithHeldFlushes(t)
		for i := range 20 {
			<-time.After(10 * time.Second)
			g.put([]*host.Host{h}, "a", fmt.Sprint(i))
		}
		files.holding.Store(false)
		close(<-files.held) // a flush has been running in the background
	})
}

func TestAnIdleNodeFlushesItsLastWrites(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		_, _, files := startWithHeldFlushes(t)
		defer files.holding.Store(false)
		select {
		case resume := <-files.held:
			files.holding.Store(false)
			close(resume)
		case <-time.After(90 * time.Second):
			t.Error("the write was not flushed")
		}
	})
}

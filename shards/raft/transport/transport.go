package transport

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"golang.org/x/time/rate"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// A Transport is a node's transport for the Raft library. It is safe for concurrent use.
type Transport struct {
	cfg        Config
	metrics    *metrics
	onMessages raftio.MessageHandler
	onChunk    raftio.ChunkHandler
	snapshots  *rate.Limiter // nil if there is no rate limit
	complaints complaints
	senders    senders

	stop    context.CancelFunc
	serving sync.WaitGroup

	mu       sync.Mutex
	stopping bool
	taken    map[net.Conn]struct{} // the incoming connections; has at most connectionsMax entries
}

var _ raftio.ITransport = (*Transport)(nil)

func newTransport(cfg Config, m *metrics, messages raftio.MessageHandler, chunks raftio.ChunkHandler) *Transport {
	return &Transport{
		cfg: cfg, metrics: m, onMessages: messages, onChunk: chunks,
		snapshots:  newSnapshotLimiter(cfg.SnapshotBytesPerSecond),
		complaints: complaints{log: cfg.Log, loggedAt: make(map[complaint]time.Time)},
		stop:       func() {},
		taken:      make(map[net.Conn]struct{}),
	}
}

// Name implements raftio.ITransport.
func (t *Transport) Name() string { return "flotilla" }

// Start starts accepting connections.
func (t *Transport) Start() error {
	for _, id := range []string{t.cfg.ClusterID, t.cfg.NodeID} {
		if id == "" || len(id) > idBytesMax {
			return errors.New("the Raft port needs ids of 1 to 64 bytes")
		}
	}
	ctx, stop := context.WithCancel(context.Background()) //nolint:forbidigo // dragonboat passes no context; Close cancels this one
	t.stop = stop
	t.serving.Go(func() { t.accept(ctx) })
	return nil
}

// Close closes the listener and all incoming connections, and waits for their goroutines. It does not close outgoing connections.
// Those end when dragonboat cancels the context with which it opened them.
func (t *Transport) Close() error {
	t.stop()
	err := t.cfg.Listener.Close()
	t.mu.Lock()
	t.stopping = true
	for conn := range t.taken {
		_ = conn.Close()
	}
	t.mu.Unlock()
	t.serving.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// accept accepts connections until the listener is closed.
func (t *Transport) accept(ctx context.Context) {
	backoff := pacing.Backoff{First: 5 * time.Millisecond, Max: time.Second}
	pause := backoff.First
	for {
		conn, err := t.cfg.Listener.Accept()
		switch {
		case err == nil:
			pause = backoff.First
			t.take(ctx, conn)
			continue
		case ctx.Err() != nil:
			return
		case errors.Is(err, net.ErrClosed):
			t.cfg.Log.Error("the raft port was closed: other nodes cannot reach this one", "err", err)
			return
		}
		// The error is probably temporary, such as too many open files.
		t.cfg.Log.Warn("failed to accept a connection on the Raft port", "err", err)
		if !pacing.Sleep(ctx, pause) {
			return
		}
		pause = backoff.Next(pause)
	}
}

// take serves an incoming connection in a new goroutine, or closes it if the connection limit is reached.
func (t *Transport) take(ctx context.Context, conn net.Conn) {
	if !t.keep(conn) {
		t.metrics.refused(reasonFull)
		_ = conn.Close()
		return
	}
	t.serving.Go(func() {
		defer t.release(conn)
		t.serve(ctx, conn)
	})
}

func (t *Transport) keep(conn net.Conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopping || len(t.taken) >= connectionsMax {
		return false
	}
	t.taken[conn] = struct{}{}
	return true
}

func (t *Transport) release(conn net.Conn) {
	_ = conn.Close()
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.taken, conn)
}

package peer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/tenancy"
)

// A link sends requests to one node. It has a queue per tenant, a sender goroutine, and at most one current session, which is an
// open stream to the node.
//
// If a session cannot be opened, the link is down. Calls then fail immediately, so that callers can try other nodes. As long as
// calls keep arriving, the link tries to reconnect in the background, with backoff.
type link struct {
	cfg  *PoolConfig
	node string
	// ctx is the parent context of all of the link's streams. It is canceled when the link is closed.
	ctx    context.Context //nolint:containedctx // the lifetime of the link
	cancel context.CancelCauseFunc

	mu      sync.Mutex
	changed sync.Cond // signaled when the sender may have work
	conn    *grpc.ClientConn
	queue   *fair.Queue[tenancy.TenantID, *operation]
	closed  error
	session *session // nil if there is none
	// flight counts the operations in flight on the current session, or on the next one if there is no session.
	flight *flight
	// down is the error from the last attempt to open a session, or nil if that attempt succeeded. retryAt is the earliest time
	// of the next attempt, and pause is the backoff delay to use if that attempt fails too.
	down    error
	retryAt time.Time
	pause   time.Duration
	// watches is the number of open watch streams. They use the separate connection watchConn, which is opened on first use and
	// has a smaller flow control window (watchWindowBytes).
	watches   int
	watchConn *grpc.ClientConn
	// ping asks the sender to send an empty message, opening a session first if necessary. The node responds with a
	// heartbeat.
	ping     bool
	sweeping bool // set while a call to sweep is scheduled
	// reconnecting is set when the sender should replace the connection.
	reconnecting bool

	waits   *waitSource
	workers sync.WaitGroup
}

// These are the bounds of the backoff between attempts to reach a node that is down.
const (
	pauseMin = 20 * time.Millisecond
	pauseMax = time.Second
)

func newLink(ctx context.Context, cfg *PoolConfig, node string) (*link, error) {
	l := &link{cfg: cfg, node: node, queue: fair.New[tenancy.TenantID, *operation](cfg.Queue, tenancy.SystemTenant), pause: pauseMin}
	l.changed.L, l.flight = &l.mu, newFlight(cfg)
	conn, err := dial(cfg, node, windowBytes)
	if err != nil {
		return nil, fmt.Errorf("prepare the connection to node %s: %w", node, err)
	}
	l.conn, l.waits = conn, newWaitSource(l)
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	l.workers.Go(l.send)
	return l, nil
}

// close closes the link. Queued operations fail with err, and operations in flight have an unknown outcome.
func (l *link) close(err error) {
	l.mu.Lock()
	l.closed = err
	l.changed.Broadcast()
	l.mu.Unlock()
	l.cancel(err)
	l.workers.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.conn.Close() // the workers have exited, so nothing uses the connection
	if l.watchConn != nil {
		_ = l.watchConn.Close() // this also ends the watch streams
	}
}

// work runs a function on a goroutine that close waits for. The function must return when the link's ctx is canceled. work
// returns false if the link is already closed.
func (l *link) work(run func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed != nil {
		return false
	}
	l.workers.Go(run)
	return true
}

// push adds an operation to its tenant's queue, or rejects it.
func (l *link) push(op *operation) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.reachable(); err != nil {
		return err
	}
	idle := !l.queue.Ready()
	if err := l.queue.Push(op.tenant, op.weight(), op, op.bytes); err != nil {
		queue := "node"
		if errors.Is(err, fair.ErrTenantFull) {
			queue = "tenant"
		}
		return &shards.BusyError{Shard: op.shard, Queue: queue, RetryAfter: 50 * time.Millisecond}
	}
	if idle && l.queue.Ready() {
		l.changed.Signal()
	}
	l.startSweeping()
	return nil
}

// reachable returns an error if the link is closed or down. If the backoff has elapsed, it also triggers an attempt to
// reconnect. The caller must hold mu.
func (l *link) reachable() error {
	switch {
	case l.closed != nil:
		return l.closed
	case l.down == nil:
		return nil
	case !l.ping && !time.Now().Before(l.retryAt):
		l.ping = true
		l.changed.Signal()
	}
	return l.down
}

func (l *link) wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Signal()
}

// send is the sender goroutine. It dequeues operations and writes them in batches until the link is closed.
func (l *link) send() {
	w := &writer{link: l}
	for {
		ops, err := l.next(w.ops[:0])
		if err != nil {
			l.leaveSession()
			l.failWaiting(err)
			return
		}
		s, err := l.open()
		if err == nil {
			err = w.write(s, ops)
		} else {
			endAll(ops, err)
			l.landed(ops)
		}
		if err != nil {
			l.leaveSession()
			l.failWaiting(err)
		}
	}
}

// next waits for operations that fit the in-flight limits, and dequeues them. It returns an empty list if a ping is due. The
// sender then sends an empty message, and opens a new session first if necessary.
func (l *link) next(buf []*operation) ([]*operation, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		if l.session != nil && l.session.over() != nil {
			_ = l.forsake().stream.CloseSend() // CloseSend never fails
		}
		switch {
		case l.closed != nil:
			return nil, l.closed
		case l.reconnecting:
			l.reconnect()
			continue
		case l.ping:
			l.ping = false
			return nil, nil
		case l.queue.Ready():
			if ops := l.queue.TakeIf(buf, messageOperations, messageBytes, l.flight.begin); len(ops) > 0 {
				return ops, nil
			}
			continue // TakeIf has paused all remaining queues
		}
		l.changed.Wait()
	}
}

// failWaiting fails all queued operations.
func (l *link) failWaiting(err error) {
	var ops []*operation
	for {
		l.mu.Lock()
		l.resumeAll()
		ops = l.queue.Take(ops[:0], messageOperations, messageBytes)
		l.mu.Unlock()
		if len(ops) == 0 {
			return
		}
		endAll(ops, err)
	}
}

// endAll fails the given operations, which have not been sent. It skips those that their callers have canceled.
func endAll(ops []*operation, err error) {
	for _, op := range ops {
		if op.take() {
			op.fail(err)
		}
	}
}

// leaveSession detaches the session and closes its sending side. Operations that were already sent still get their responses.
func (l *link) leaveSession() {
	l.mu.Lock()
	s := l.forsake()
	l.mu.Unlock()
	if s != nil {
		_ = s.stream.CloseSend() // CloseSend never fails
	}
}

// open returns the current session, opening one if necessary. If that fails, it marks the link as down.
func (l *link) open() (*session, error) {
	l.mu.Lock()
	s, conn := l.session, l.conn
	l.mu.Unlock()
	if s != nil {
		return s, nil
	}
	s, err := l.begin(conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.fall(err)
		return nil, l.down
	}
	if l.down != nil {
		l.cfg.Log.Info("node is reachable again", "node_id", l.node)
	}
	l.down, l.pause = nil, pauseMin
	l.session = s
	l.startSweeping()
	l.workers.Go(s.receive)
	return s, nil
}

// fall marks the link as down and sets the time of the next attempt, with exponential backoff. The caller must hold mu.
func (l *link) fall(cause error) {
	l.down = unreachable(l.node, cause)
	l.retryAt = time.Now().Add(pacing.Jitter(l.pause))
	l.pause = pacing.Backoff{First: pauseMin, Max: pauseMax}.Next(l.pause)
}

// begin opens a session, connecting if necessary.
func (l *link) begin(conn *grpc.ClientConn) (*session, error) {
	stream, _, cancel, err := openStream(l.ctx, l, internalv1grpc.NewPeerServiceClient(conn).Exchange, nil)
	if err != nil {
		return nil, err
	}
	return &session{
		node: l.node, stream: stream, cancel: cancel, wake: l.wake, landed: l.landed,
		pending: make(map[uint64]*operation), heard: time.Now(),
	}, nil
}

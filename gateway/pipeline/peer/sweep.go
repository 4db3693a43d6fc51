package peer

import (
	"time"

	"google.golang.org/grpc"

	"github.com/flotillakv/flotilla/shards"
)

const (
	// sweepInterval is how often an active link checks for timeouts.
	sweepInterval = 250 * time.Millisecond
	// pingAfter is how long a node may be silent before it is pinged.
	pingAfter = time.Second
	// stalledSweeps is how many sweeps in a row must find commands pending, with no message in between, for a session to be
	// stalled. Counting sweeps instead of time ignores pauses of this process.
	stalledSweeps = 4
	// pingSweeps is how many such sweeps lead to a ping. A healthy node that is only slow with a command responds before the
	// session is stalled.
	pingSweeps = 2
)

// startSweeping schedules sweep, which repeats for as long as the link has pending operations or watches. The caller must
// hold mu.
func (l *link) startSweeping() {
	if l.sweeping || l.closed != nil {
		return
	}
	l.sweeping = true
	if l.session != nil {
		l.session.hear() // time spent idle does not count as silence
	}
	time.AfterFunc(sweepInterval, l.sweep)
}

// sweep fails overdue operations. It pings a silent node, and drops the connection after SilenceMax.
func (l *link) sweep() {
	l.mu.Lock()
	s := l.session
	l.mu.Unlock()

	var silent time.Duration
	asked, stalls := 0, 0
	if s != nil {
		silent, asked, stalls = s.sweep(time.Now())
	}
	if silent > l.cfg.SilenceMax || stalls >= stalledSweeps && l.ledElsewhere(s.commandShards()) {
		l.cut()
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.sweeping = false
	if asked == 0 && l.queue.Len() == 0 && l.watches == 0 {
		return
	}

	if silent > pingAfter || stalls >= pingSweeps || l.watches > 0 && l.session == nil && !time.Now().Before(l.retryAt) {
		l.ping = true
		l.changed.Signal()
	}
	l.sweeping = l.closed == nil
	if l.sweeping {
		time.AfterFunc(sweepInterval, l.sweep)
	}
}

// ledElsewhere reports whether there are stalled shards, and other nodes lead all of them. Without this check, a command that
// tries two failed nodes during an election, such as those of a lost region, would wait for SilenceMax twice.
func (l *link) ledElsewhere(stalled map[shards.ShardID]bool) bool {
	if l.cfg.Leader == nil {
		return false
	}
	for shard := range stalled {
		if leader := l.cfg.Leader(shard); leader == "" || leader == l.node {
			return false
		}
	}
	return len(stalled) > 0
}

// cut closes the connection and its streams. It is called when the node has stopped responding. Queued operations fail, so that
// their callers can try other nodes.
func (l *link) cut() {
	l.cfg.Log.Warn("node is not responding; closing the connection", "node_id", l.node)
	conn, err := dial(l.cfg, l.node, windowBytes)
	l.mu.Lock()
	if err != nil || l.closed != nil { // dial is not expected to fail: newLink made the same call
		l.mu.Unlock()
		if err == nil {
			_ = conn.Close() // the new connection was never used
		}
		return
	}
	if l.watchConn != nil {
		_ = l.watchConn.Close() // this also ends the watch streams
		l.watchConn = nil       // reopened on demand
	}
	if s := l.forsake(); s != nil {
		s.cancel(errSilent)
	}
	_ = l.conn.Close() // this also ends the connection's streams
	l.conn = conn
	l.fall(errSilent)
	down := l.down
	l.mu.Unlock()
	l.failWaiting(down)
}

// watching returns the connection for a new Watch or Await stream. The link keeps checking that the node responds until the
// caller calls the returned done function.
func (l *link) watching() (conn *grpc.ClientConn, done func(), _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.reachable(); err != nil {
		return nil, nil, err
	}
	if l.watchConn == nil {
		var err error
		if l.watchConn, err = dial(l.cfg, l.node, watchWindowBytes); err != nil {
			return nil, nil, err
		}
	}
	l.watches++
	l.startSweeping()
	return l.watchConn, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.watches--
	}, nil
}

package transport

import (
	"log/slog"
	"sync"
	"time"
)

const (
	// complaintPause is how long a warning about an unreachable node is suppressed after it has been logged.
	complaintPause = 30 * time.Second
	// complaintsMax limits how many recent warnings are remembered in order to suppress their repetition. It is higher than
	// the number of nodes in a cluster.
	complaintsMax = 1024
)

// complaints logs which nodes are unreachable, and why. It suppresses repeated messages, because the Raft library keeps retrying
// the connection.
type complaints struct {
	log *slog.Logger

	mu       sync.Mutex
	loggedAt map[complaint]time.Time // when each complaint was last logged; has at most complaintsMax entries
}

type complaint struct {
	node   string
	reason reason
}

// report logs why a node is unreachable, unless the same reason was logged recently.
func (c *complaints) report(err *ConnectError, now time.Time) {
	if c.due(complaint{err.NodeID, err.reason}, now) {
		c.log.Warn("node cannot be reached", "node_id", err.NodeID, "address", err.Address, "err", err.Err, "advice", err.reason.advice())
	}
}

func (c *complaints) due(about complaint, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if last, ok := c.loggedAt[about]; ok && now.Sub(last) < complaintPause {
		return false
	}
	if len(c.loggedAt) >= complaintsMax {
		clear(c.loggedAt)
	}
	c.loggedAt[about] = now
	return true
}

// reached is called when a connection to a node has succeeded. If the node was reported as unreachable, it logs that the node
// is reachable again, and forgets the earlier warnings.
func (c *complaints) reached(node, address string) {
	if c.forget(node) {
		c.log.Info("node is reachable again", "node_id", node, "address", address)
	}
}

func (c *complaints) forget(node string) (had bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for about := range c.loggedAt {
		if about.node == node {
			delete(c.loggedAt, about)
			had = true
		}
	}
	return had
}

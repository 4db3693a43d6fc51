package transport

import "sync"

// senders counts, for each other node, the open incoming connections on which that node has sent messages. A node can have
// several, because a connection that it has abandoned stays open on this node until it times out.
type senders struct {
	disconnected func(node string)

	mu   sync.Mutex
	open map[string]int
}

// OnDisconnect sets a function to call when a node's last message connection has ended, after all its messages were
// delivered. It must be called before Start.
func (t *Transport) OnDisconnect(disconnected func(node string)) {
	t.senders.disconnected = disconnected
}

func (s *senders) add(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = make(map[string]int)
	}
	s.open[node]++
}

func (s *senders) remove(node string) {
	s.mu.Lock()
	s.open[node]--
	last := s.open[node] == 0
	if last {
		delete(s.open, node)
	}
	s.mu.Unlock()
	if last && s.disconnected != nil {
		s.disconnected(node)
	}
}

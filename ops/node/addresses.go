package node

import (
	"sync"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// seen are the nodes as they said themselves, by id. The catalog knows a node's
// new address only once the node is registered there; nodes that all come back
// under other addresses need each other's for the catalog to have a leader.
//
// A node's word holds until the catalog's record of it changes: then the catalog
// knows better.
type seen struct {
	mu     sync.Mutex
	byNode map[string]word
}

type word struct {
	said *internalv1.NodeRecord
	// recorded is the process that the catalog had recorded when it was said.
	recorded string
}

// seenMax bounds what is kept of nodes that nobody registered.
const seenMax = 4096

func (s *seen) note(id string, said, recorded *internalv1.NodeRecord) {
	switch {
	case id == "", said.GetBootId() == "", said.GetPeerAddress() == "":
		return // it says nothing
	case said.GetBootId() == recorded.GetBootId(), said.GetBootTimeMs() <= recorded.GetBootTimeMs():
		return // the catalog knows as much, or a later process
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byNode == nil || len(s.byNode) >= seenMax {
		s.byNode = make(map[string]word)
	}
	s.byNode[id] = word{said: said, recorded: recorded.GetBootId()}
}

// present is a node's own word, if it is newer than the catalog's.
func (s *seen) present(id string, recorded *internalv1.NodeRecord) *internalv1.NodeRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	w, ok := s.byNode[id]
	if !ok {
		return recorded
	}
	if w.recorded != recorded.GetBootId() {
		delete(s.byNode, id)
		return recorded
	}
	return w.said
}

// news are the words of nodes that are newer than the catalog's.
func (s *seen) news(recorded map[string]*internalv1.NodeRecord) map[string]*internalv1.NodeRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	news := make(map[string]*internalv1.NodeRecord)
	for id, w := range s.byNode {
		if known := recorded[id]; known != nil && w.recorded == known.GetBootId() {
			news[id] = w.said
		}
	}
	return news
}

// noteSeen notes what a node said of itself.
func (c *peerClient) noteSeen(id string, said *internalv1.NodeRecord) {
	c.seen.note(id, said, c.directory.Node(id))
}

// peerAddress is where the RPC of a node is reached, "" if that is not known.
func (c *peerClient) peerAddress(id string) string {
	return c.seen.present(id, c.directory.Node(id)).GetPeerAddress()
}

// raftAddress is where Raft of a node is reached.
func (c *peerClient) raftAddress(id string) (string, bool) {
	address := c.seen.present(id, c.directory.Node(id)).GetRaftAddress()
	return address, address != ""
}

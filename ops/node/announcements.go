package node

import (
	"sync"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// announcements holds the addresses that nodes have reported directly, by node ID. The catalog learns a new address
// only when the node registers. If all nodes restart with new addresses, they need these reports to elect a leader
// for the catalog. An announcement is valid until the catalog has a new boot ID for the node.
type announcements struct {
	mu     sync.Mutex
	byNode map[string]announcement
}

type announcement struct {
	record *internalv1.NodeRecord
	// recorded is the boot ID that the catalog had when the announcement arrived.
	recorded string
}

// announcementsMax limits the memory that unregistered nodes can use.
const announcementsMax = 4096

func (s *announcements) add(id string, record, recorded *internalv1.NodeRecord) {
	switch {
	case id == "", record.GetBootId() == "", record.GetPeerAddress() == "":
		return // incomplete
	case record.GetBootId() == recorded.GetBootId(), record.GetBootTimeMs() <= recorded.GetBootTimeMs():
		return // the catalog has this process or a later one
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byNode == nil || len(s.byNode) >= announcementsMax {
		s.byNode = make(map[string]announcement)
	}
	s.byNode[id] = announcement{record: record, recorded: recorded.GetBootId()}
}

// current returns a node's announcement if it is newer than the catalog's record, and otherwise that record.
func (s *announcements) current(id string, recorded *internalv1.NodeRecord) *internalv1.NodeRecord {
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
	return w.record
}

// newerThan returns the announcements that are newer than the catalog's records.
func (s *announcements) newerThan(recorded map[string]*internalv1.NodeRecord) map[string]*internalv1.NodeRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	news := make(map[string]*internalv1.NodeRecord)
	for id, w := range s.byNode {
		if known := recorded[id]; known != nil && w.recorded == known.GetBootId() {
			news[id] = w.record
		}
	}
	return news
}

func (c *peerClient) addAnnouncement(id string, record *internalv1.NodeRecord) {
	c.announced.add(id, record, c.directory.Node(id))
}

// peerAddress returns a node's peer address, or "" if it is unknown.
func (c *peerClient) peerAddress(id string) string {
	return c.announced.current(id, c.directory.Node(id)).GetPeerAddress()
}

// raftAddress returns a node's Raft address, and whether it is known.
func (c *peerClient) raftAddress(id string) (string, bool) {
	address := c.announced.current(id, c.directory.Node(id)).GetRaftAddress()
	return address, address != ""
}

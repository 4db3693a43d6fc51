package meter

import (
	"hash/fnv"
	"io"
	"sync/atomic"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// nodes uses the directory to track which nodes can hold tenants' token buckets.
type nodes struct {
	self      string
	directory Directory
	known     atomic.Pointer[view]
}

// view is an immutable snapshot of the live nodes.
type view struct {
	records *internalv1.Directory
	self    string
	live    []string
}

func (n *nodes) init(cfg Config) {
	n.self, n.directory = cfg.NodeID, cfg.Directory
	if cfg.Remote == nil {
		n.directory = nil
	}
	n.known.Store(&view{self: n.self})
}

// now returns the current view. It builds a new one only after the directory has changed, so callers can compare pointers.
func (n *nodes) now() *view {
	v := n.known.Load()
	if n.directory == nil {
		return v
	}
	records := n.directory.Records()
	if v.records == records {
		return v
	}
	next := &view{records: records, self: n.self}
	for id, record := range records.GetNodes() {
		if isLive(record) {
			next.live = append(next.live, id)
		}
	}
	n.known.Store(next)
	return next
}

// isLive reports whether a node can hold tenants' token buckets. A node that is about to stop is excluded, so that its tenants
// move to other nodes while it is still running.
func isLive(record *internalv1.NodeRecord) bool {
	return record.GetState() == internalv1.NodeState_NODE_STATE_ACTIVE &&
		record.GetDeadSinceMs() == 0 && record.GetPeerAddress() != ""
}

// home returns the node that holds a tenant's tokens. It uses rendezvous hashing, so a node that joins or leaves affects only the
// tenants that it gains or loses.
func (v *view) home(tenant tenancy.TenantID) string {
	home, most := v.self, uint64(0)
	for _, node := range v.live {
		if weight := weigh(tenant, node); weight > most || weight == most && node < home {
			home, most = node, weight
		}
	}
	return home
}

func weigh(tenant tenancy.TenantID, node string) uint64 {
	h := fnv.New64a()
	_, _ = io.WriteString(h, string(tenant)) // writing to a hash never fails
	_, _ = io.WriteString(h, "/")
	_, _ = io.WriteString(h, node)
	// The last input bytes barely affect FNV's high bits, so mix the result.
	x := h.Sum64()
	x = (x ^ x>>33) * 0xff51afd7ed558ccd
	x = (x ^ x>>33) * 0xc4ceb9fe1a85ec53
	return x ^ x>>33
}

// isRemote reports whether a node is in another region than this node.
func (v *view) isRemote(node string) bool {
	nodes := v.records.GetNodes()
	return nodes[node].GetRegion() != nodes[v.self].GetRegion()
}

// part returns the number of nodes among which a tenant's rate is divided while the tenant's home node is unreachable.
func (v *view) part() int { return max(len(v.live), 1) }

package node

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// ScrubIntervalDefault is the default of Config.ScrubInterval.
const ScrubIntervalDefault = 24 * time.Hour

// scrubCallTimeout limits one request for the progress of another node's scrub.
const scrubCallTimeout = 10 * time.Second

// Scrub implements internalv1grpc.MembershipServiceServer.
func (m *membership) Scrub(ctx context.Context, req *internalv1.ScrubRequest) (*internalv1.ScrubResponse, error) {
	if req.GetNodeId() != m.node.dir.Identity().NodeID {
		return nil, status.Error(codes.NotFound, "another node has its address now")
	}
	return m.node.scrub(ctx, req.GetPass()), nil
}

// scrubOf starts a scrub on any node, or returns its progress. If the node does not respond, the scrub ends with that error.
func (n *Node) scrubOf(ctx context.Context, id string, pass uint64) (*internalv1.ScrubResponse, error) {
	if id == n.dir.Identity().NodeID {
		return n.scrub(ctx, pass), nil
	}
	if n.directory.Node(id) == nil {
		return nil, &mvcc.InvalidError{Field: "node_id", Message: "must be the id of a node of the cluster"}
	}
	ctx, cancel := context.WithTimeout(ctx, scrubCallTimeout)
	defer cancel()
	response, err := askMember(n, id, func(there internalv1grpc.MembershipServiceClient) (*internalv1.ScrubResponse, error) {
		return there.Scrub(ctx, &internalv1.ScrubRequest{NodeId: id, Pass: pass})
	})
	switch status.Code(err) {
	case codes.OK:
		return response, nil
	case codes.Unimplemented:
		return &internalv1.ScrubResponse{Done: true, Error: "the node runs a version that cannot verify its files"}, nil
	default:
		return &internalv1.ScrubResponse{Done: true, Error: "the node does not respond at " + n.peerAddress(id)}, nil
	}
}

func (n *Node) scrub(ctx context.Context, pass uint64) *internalv1.ScrubResponse {
	response := &internalv1.ScrubResponse{Done: true}
	if n.host == nil {
		return response
	}
	st := n.host.Store()
	if st.Damage() == nil {
		p := n.scrubber.Check(ctx, pass)
		response = &internalv1.ScrubResponse{Pass: p.Pass, ReadBytes: uint64(p.ReadBytes), TotalBytes: uint64(p.TotalBytes), Done: p.Done}
		if p.Err != nil {
			response.Error = p.Err.Error()
		} else if repaired := n.host.RepairedLog(); p.Done && repaired != nil {
			response.Repaired = repaired.File + ": " + repaired.Reason
		}
	}
	if damage := st.Damage(); damage != nil {
		response.Done, response.Damage, response.Error = true, damage.File+": "+damage.Reason, ""
	}
	return response
}

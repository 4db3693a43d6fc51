package node

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/ops/internal/scrub"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards/host"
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
	return m.node.scrub(ctx, req), nil
}

// scrubOf starts a scrub of any node's files, or returns its progress. If the node does not respond, the scrub ends with that error.
func (n *Node) scrubOf(ctx context.Context, id string, pass uint64) (*internalv1.ScrubResponse, error) {
	return n.sendScrub(ctx, &internalv1.ScrubRequest{NodeId: id, Pass: pass})
}

// checkOf is like scrubOf, but also compares the node's rows with other replicas.
func (n *Node) checkOf(ctx context.Context, id string, pass uint64) (*internalv1.ScrubResponse, error) {
	return n.sendScrub(ctx, &internalv1.ScrubRequest{NodeId: id, Pass: pass, Full: true})
}

func (n *Node) sendScrub(ctx context.Context, req *internalv1.ScrubRequest) (*internalv1.ScrubResponse, error) {
	id := req.GetNodeId()
	if id == n.dir.Identity().NodeID {
		return n.scrub(ctx, req), nil
	}
	if n.directory.Node(id) == nil {
		return nil, &mvcc.InvalidError{Field: "node_id", Message: "must be the id of a node of the cluster"}
	}
	ctx, cancel := context.WithTimeout(ctx, scrubCallTimeout)
	defer cancel()
	response, err := askMember(n, id, func(there internalv1grpc.MembershipServiceClient) (*internalv1.ScrubResponse, error) {
		return there.Scrub(ctx, req)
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

func (n *Node) scrub(ctx context.Context, req *internalv1.ScrubRequest) *internalv1.ScrubResponse {
	response := &internalv1.ScrubResponse{Done: true}
	if n.host == nil {
		return response
	}
	if err := n.host.Stalled(); err != nil {
		response.Error = err.Error()
		return response
	}
	st := n.host.Store()
	if st.Damage() == nil {
		check := n.scrubber.Check
		if req.GetFull() {
			check = n.checkFilesAndRows
		}
		p := check(ctx, req.GetPass())
		response = &internalv1.ScrubResponse{Pass: p.Pass, ReadBytes: uint64(p.ReadBytes), TotalBytes: uint64(p.TotalBytes), Done: p.Done}
		if p.Done && p.Err == nil { // a rebuild must not copy rows that are in doubt
			p.Err = n.host.RowsDiffer()
		}
		if p.Err != nil {
			problem := strings.ReplaceAll(p.Err.Error(), "\n", "; ")
			if errors.As(p.Err, new(*host.RowsDifferError)) {
				response.Damage = problem
			} else {
				response.Error = problem
			}
		} else if repaired := n.host.RepairedLog(); p.Done && repaired != nil {
			response.Repaired = repaired.File + ": " + repaired.Reason
		}
	}
	if damage := st.Damage(); damage != nil {
		response.Done, response.Damage, response.Error = true, damage.File+": "+damage.Reason, ""
	}
	return response
}

var errLegacyLog = errors.New("the store passed, but the Raft log has the legacy format, which cannot be verified")

// checkFilesAndRows is Scrubber.Check for both scrubbers in turn. The pass number changes when the files are done.
func (n *Node) checkFilesAndRows(ctx context.Context, pass uint64) scrub.Progress {
	if !n.comparer.Owns(pass) {
		if p := n.scrubber.Check(ctx, pass); !p.Done || p.Err != nil {
			p.TotalBytes += n.host.RowBytes()
			return p
		}
	}
	p, files := n.comparer.Check(ctx, pass), n.scrubber.ReadBytes()
	p.ReadBytes, p.TotalBytes = files+p.ReadBytes, files+p.TotalBytes
	if p.Done && p.Err == nil && n.host.HasLegacyLog() {
		p.Err = errLegacyLog
	}
	return p
}

// dataProblem describes damage to the store or a mismatch of rows, for the console and `flotilla placement status`.
func (n *Node) dataProblem() string {
	problem := n.storeProblem()
	if err := n.host.RowsDiffer(); problem == "" && err != nil {
		return err.Error()
	}
	return problem
}

// scrubbedFiles adds the small files of the data directory to the host's files.
type scrubbedFiles struct {
	scrub.Target
	node *Node
}

// Scrub implements scrub.Target.
func (f scrubbedFiles) Scrub(ctx context.Context, pace func(bytes int) error) error {
	repaired, err := f.node.dir.Scrub()
	for _, file := range repaired {
		f.node.cfg.Log.Warn("a damaged or missing file was repaired: check the disk", "file", file)
	}
	return errors.Join(err, f.Target.Scrub(ctx, pace))
}

// comparedRows is the rows of a node's replicas.
type comparedRows struct{ node *Node }

// ScrubBytes implements scrub.Target.
func (r comparedRows) ScrubBytes() int64 { return r.node.host.RowBytes() }

// Scrub implements scrub.Target.
func (r comparedRows) Scrub(ctx context.Context, pace func(bytes int) error) error {
	return r.node.host.CompareRows(ctx, r.node.router, pace)
}

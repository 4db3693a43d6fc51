package node

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/ops/data/scrub"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// ScrubIntervalDefault is the default of Config.ScrubInterval.
const ScrubIntervalDefault = 24 * time.Hour

// scrubCallTimeout limits one request for the progress of another node's scrub.
const scrubCallTimeout = 10 * time.Second

// scrubService verifies this node's files and rows, and requests scrubs from other nodes.
type scrubService struct {
	*localNode
	peers   *peerClient
	storage *storage
	routing *routing

	files, rows *scrub.Scrubber // nil on a gateway-only node
}

func (s *scrubService) start(context.Context) (func() error, error) {
	if host := s.storage.host; host != nil {
		s.files = scrub.New(scrubbedFiles{host, s.localNode}, s.cfg.ScrubInterval, s.metrics, s.log)
		s.rows = scrub.NewForRows(comparedRows{host, s.routing.router}, s.cfg.ScrubInterval, s.metrics, s.log)
	}
	return noStop, nil
}

// scrubOf starts a scrub of any node's files, or returns its progress. If the node does not respond, the scrub ends with that error.
func (s *scrubService) scrubOf(ctx context.Context, id string, pass uint64) (*internalv1.ScrubResponse, error) {
	return s.send(ctx, &internalv1.ScrubRequest{NodeId: id, Pass: pass})
}

// checkOf is like scrubOf, but also compares the node's rows with other replicas.
func (s *scrubService) checkOf(ctx context.Context, id string, pass uint64) (*internalv1.ScrubResponse, error) {
	return s.send(ctx, &internalv1.ScrubRequest{NodeId: id, Pass: pass, Full: true})
}

func (s *scrubService) send(ctx context.Context, req *internalv1.ScrubRequest) (*internalv1.ScrubResponse, error) {
	id := req.GetNodeId()
	if id == s.id() {
		return s.scrub(ctx, req), nil
	}
	if s.directory.Node(id) == nil {
		return nil, &mvcc.InvalidError{Field: "node_id", Message: "must be the ID of a node in the cluster"}
	}
	ctx, cancel := context.WithTimeout(ctx, scrubCallTimeout)
	defer cancel()
	response, err := callPeer(s.peers, id, func(remote internalv1grpc.MembershipServiceClient) (*internalv1.ScrubResponse, error) {
		return remote.Scrub(ctx, req)
	})
	if err != nil {
		return &internalv1.ScrubResponse{Done: true, Error: "the node does not respond at " + s.peers.peerAddress(id)}, nil
	}
	return response, nil
}

func (s *scrubService) scrub(ctx context.Context, req *internalv1.ScrubRequest) *internalv1.ScrubResponse {
	response := &internalv1.ScrubResponse{Done: true}
	if s.storage.host == nil {
		return response
	}
	if err := s.storage.host.Stalled(); err != nil {
		response.Error = err.Error()
		return response
	}
	st := s.storage.host.Store()
	if st.Damage() == nil {
		check := s.files.Check
		if req.GetFull() {
			check = s.checkFilesAndRows
		}
		p := check(ctx, req.GetPass())
		response = &internalv1.ScrubResponse{Pass: p.Pass, ReadBytes: uint64(p.ReadBytes), TotalBytes: uint64(p.TotalBytes), Done: p.Done}
		if p.Done && p.Err == nil { // a rebuild must not copy rows that are in doubt
			p.Err = s.storage.host.RowsDiffer()
		}
		if p.Err != nil {
			problem := strings.ReplaceAll(p.Err.Error(), "\n", "; ")
			if errors.As(p.Err, new(*host.RowsDifferError)) {
				response.Damage = problem
			} else {
				response.Error = problem
			}
		} else if repaired := s.storage.host.RepairedLog(); p.Done && repaired != nil {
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
func (s *scrubService) checkFilesAndRows(ctx context.Context, pass uint64) scrub.Progress {
	if !s.rows.Owns(pass) {
		if p := s.files.Check(ctx, pass); !p.Done || p.Err != nil {
			p.TotalBytes += s.storage.host.RowBytes()
			return p
		}
	}
	p, files := s.rows.Check(ctx, pass), s.files.ReadBytes()
	p.ReadBytes, p.TotalBytes = files+p.ReadBytes, files+p.TotalBytes
	if p.Done && p.Err == nil && s.storage.host.HasLegacyLog() {
		p.Err = errLegacyLog
	}
	return p
}

// scrubbedFiles adds the small files of the data directory to the host's files.
type scrubbedFiles struct {
	scrub.Target
	node *localNode
}

// Scrub implements scrub.Target.
func (f scrubbedFiles) Scrub(ctx context.Context, pace func(bytes int) error) error {
	repaired, err := f.node.dir.Scrub()
	for _, file := range repaired {
		f.node.log.Warn("a damaged or missing file was repaired: check the disk", "file", file)
	}
	return errors.Join(err, f.Target.Scrub(ctx, pace))
}

// comparedRows is the rows of a node's replicas.
type comparedRows struct {
	host   *host.Host
	router *route.Router
}

// ScrubBytes implements scrub.Target.
func (r comparedRows) ScrubBytes() int64 { return r.host.RowBytes() }

// Scrub implements scrub.Target.
func (r comparedRows) Scrub(ctx context.Context, pace func(bytes int) error) error {
	return r.host.CompareRows(ctx, r.router, pace)
}

package node

import (
	"context"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/node/diagnosis"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

const (
	// surveyTimeout covers connecting to a node in another region, and its testReadTimeout.
	surveyTimeout = 3 * time.Second
	// surveyInterval is the minimum time between the starts of two surveys. It bounds the work that callers can cause.
	surveyInterval = 250 * time.Millisecond
)

// surveyor asks all nodes for their health. It needs no quorum.
type surveyor struct {
	*localNode
	peers   *peerClient
	routing *routing
	check   *selfCheck

	wanted chan struct{} // has an element while next is set
	mu     sync.Mutex
	next   *surveyRound
}

type surveyRound struct {
	done   chan struct{}
	status *adminv1.GetStatusResponse
}

// status returns the result of a survey that starts after the call. An earlier survey could count a node that the caller has just stopped.
func (s *surveyor) status(ctx context.Context) (*adminv1.GetStatusResponse, error) {
	s.mu.Lock()
	if s.next == nil {
		s.next = &surveyRound{done: make(chan struct{})}
		s.wanted <- struct{}{}
	}
	round := s.next
	s.mu.Unlock()
	select {
	case <-round.done:
		return proto.CloneOf(round.status), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// run starts the requested surveys until ctx is done. They overlap, so that no caller waits for two timeouts.
func (s *surveyor) run(ctx context.Context) error {
	var surveys sync.WaitGroup
	defer surveys.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.wanted:
		}
		s.mu.Lock()
		round := s.next
		s.next = nil
		s.mu.Unlock()
		surveys.Go(func() {
			if found := s.survey(ctx); ctx.Err() == nil { // during a shutdown, all other nodes would seem unreachable
				round.status = diagnosis.Diagnose(found)
				close(round.done)
			}
		})
		pacing.Sleep(ctx, surveyInterval)
	}
}

func (s *surveyor) survey(ctx context.Context) diagnosis.Survey {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	found := diagnosis.Survey{Self: s.id(), Directory: s.directory.Records(), Reports: make(map[string]diagnosis.Report)}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for id, record := range found.Directory.GetNodes() {
		if record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			calls.Go(func() {
				report := s.ask(ctx, id)
				mu.Lock()
				defer mu.Unlock()
				found.Reports[id] = report
			})
		}
	}
	if records, err := s.routing.catalog.Records(ctx); err == nil {
		found.Directory, found.Confirmed = records.Directory, true
		moves, _ := s.routing.catalog.Moves(ctx) // an outage of the system shard is reported by itself
		for _, move := range moves {
			found.Moves = append(found.Moves, move.Record)
		}
	}
	calls.Wait()
	found.Now, found.Links = s.clusterTime.Now(), s.peers.links.Broken()
	return found
}

func (s *surveyor) ask(ctx context.Context, id string) diagnosis.Report {
	if id == s.id() {
		return diagnosis.Report{Health: s.check.report(ctx)}
	}
	sent := s.cfg.System.Now()
	response, err := callPeer(s.peers, id, func(remote internalv1grpc.MembershipServiceClient) (*internalv1.LoadResponse, error) {
		return remote.Load(ctx, &internalv1.LoadRequest{Health: true})
	})
	health := response.GetHealth()
	switch {
	case err != nil:
		return diagnosis.Report{Failure: describeFailure(err)}
	case response.GetNodeId() != id:
		return diagnosis.Report{Failure: "another node has its address"}
	case health == nil:
		return diagnosis.Report{Health: s.checkOlderNode(ctx, response), Partial: true}
	}
	// The network delays are unknown, so this is the smallest skew that explains the timestamps.
	least, most := time.UnixMilli(health.GetRespondedMs()).Sub(s.cfg.System.Now()), time.UnixMilli(health.GetReceivedMs()).Sub(sent)
	return diagnosis.Report{Health: health, Skew: max(least, min(most, 0))}
}

// describeFailure omits addresses, so that nodes with the same failure are reported together. gRPC keeps only the text of a dial error.
func describeFailure(err error) string {
	switch text := err.Error(); {
	case strings.Contains(text, "connection refused"):
		return "connection refused (not running, or a blocked port)"
	case strings.Contains(text, "certificate"):
		return "a certificate was rejected"
	case status.Code(err) == codes.Unimplemented:
		return "still starting, or too old to be checked"
	case status.Code(err) == codes.DeadlineExceeded, strings.Contains(text, "timeout"):
		return "timed out (frozen, powered off or cut off)"
	default:
		return "the connection failed"
	}
}

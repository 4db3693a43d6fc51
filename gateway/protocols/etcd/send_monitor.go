package etcd

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
)

// sendMonitor times a stream's sends, which block while the client does not read.
type sendMonitor struct {
	limit   time.Duration
	stalled *time.Timer // fires when a send blocks for too long
}

// monitor runs the work of a stream, and ends the stream when one of its sends
// takes too long or the caller's credential is revoked. Work that is stuck is released when the handler
// returns, so the handler does not wait for it: the work must free its own resources.
func (s *Server) monitor(ctx context.Context, what string, work func(*sendMonitor) error) error {
	g := newSendMonitor(s.cfg.StallMax)
	done := make(chan error, 1)
	go func() { done <- g.run(work) }()
	check := time.NewTicker(intercept.StillValidEvery)
	defer check.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-g.stalled.C:
			return g.stall(what)
		case <-check.C:
			if err := s.resolver.auth.StillValid(ctx); err != nil {
				return err
			}
		}
	}
}

func newSendMonitor(limit time.Duration) *sendMonitor {
	g := &sendMonitor{limit: limit, stalled: time.NewTimer(limit)}
	g.stalled.Stop()
	return g
}

// stall is the error of a stream that has stalled.
func (g *sendMonitor) stall(what string) error {
	return status.Error(codes.Unavailable, fmt.Sprintf("flotilla: %s was not read for %s", what, g.limit))
}

func (g *sendMonitor) run(work func(*sendMonitor) error) (err error) {
	defer intercept.Recovered(&err)
	return work(g)
}

// send sends one message.
func (g *sendMonitor) send(stream grpc.ServerStream, message any) error {
	g.stalled.Reset(g.limit)
	defer g.stalled.Stop()
	return stream.SendMsg(message)
}

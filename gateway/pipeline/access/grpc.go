package access

import (
	"context"

	"connectrpc.com/connect"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
)

// GRPC logs the calls of a server of grpc-go.
func (l *Log) GRPC() stats.Handler { return grpcCalls{l} }

type grpcCalls struct{ log *Log }

// TagRPC implements stats.Handler.
func (g grpcCalls) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	address := ""
	if p, ok := peer.FromContext(ctx); ok {
		address = p.Addr.String()
	}
	c := g.log.begin(address)
	c.Is(info.FullMethodName, "")
	return context.WithValue(ctx, callKey{}, c)
}

// HandleRPC implements stats.Handler.
func (g grpcCalls) HandleRPC(ctx context.Context, event stats.RPCStats) {
	c := From(ctx)
	if c == nil {
		return
	}
	switch e := event.(type) {
	case *stats.InPayload:
		c.moved(&c.in, e.WireLength)
	case *stats.OutPayload:
		c.moved(&c.out, e.WireLength)
	case *stats.End:
		c.Ended(CodeOf(e.Error))
		c.write(false)
	}
}

// CodeOf is the outcome of a call of grpc-go as the other doors spell it.
func CodeOf(err error) string {
	if err == nil {
		return "ok"
	}
	return connect.Code(status.Code(err)).String()
}

// TagConn implements stats.Handler.
func (grpcCalls) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

// HandleConn implements stats.Handler.
func (grpcCalls) HandleConn(context.Context, stats.ConnStats) {}

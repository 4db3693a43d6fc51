package peer

import (
	"context"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

const (
	// keepaliveTime is the interval between pings on an idle connection. It is the shortest that gRPC allows.
	keepaliveTime = 10 * time.Second
	// keepaliveMin is the shortest ping interval that the server accepts from clients.
	keepaliveMin = 5 * time.Second
	// keepaliveTimeout is how long to wait for the response to a ping before closing the connection.
	keepaliveTimeout = 3 * time.Second
	// redialMax is the longest delay between attempts to reconnect. gRPC keeps trying while a node is down, and calls fail
	// until it succeeds.
	redialMax = 50 * time.Millisecond
)

// dial creates a gRPC client for a node. The client connects on first use and reconnects after a failure. It looks up the
// node's address on every attempt, because the address can change.
func dial(cfg *PoolConfig, node string, window int32) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+node,
		grpc.WithTransportCredentials(nodeCredentials{insecure.NewCredentials(), cfg.TLS, cfg.Revocations}),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			address := cfg.Address(node)
			if address == "" {
				return nil, fmt.Errorf("the address of node %s is not known", node)
			}
			host, _, err := net.SplitHostPort(address)
			if err != nil {
				return nil, fmt.Errorf("the address of node %s: %w", node, err)
			}
			raw, err := cfg.connect(ctx, address)
			if err != nil {
				return nil, err
			}
			return hostConn{raw, host}, nil
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			MinConnectTimeout: cfg.ConnectTimeout,
			Backoff:           backoff.Config{BaseDelay: time.Millisecond, Multiplier: 1.6, MaxDelay: redialMax},
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.WithInitialWindowSize(window), grpc.WithInitialConnWindowSize(windowBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(receiveBytesMax), grpc.MaxCallSendMsgSize(requestBytesMax)),
		grpc.WithStreamInterceptor(introduce(cfg.ClusterID, node)),
		grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(), grpc.WithNoProxy(),
	)
}

func (c *PoolConfig) connect(ctx context.Context, address string) (net.Conn, error) {
	dialer := &net.Dialer{}
	if c.Source != nil {
		dialer.LocalAddr = &net.TCPAddr{IP: c.Source}
	}
	if c.Dial != nil {
		return c.Dial(ctx, dialer, address)
	}
	return dialer.DialContext(ctx, "tcp", address)
}

// openStream opens a stream to the link's node, sends the given first message unless it is nil, and waits for the node's response
// header. Once the header has arrived, gRPC no longer retries the stream transparently. Such a retry would make it impossible to
// know which messages the node received.
//
// The opening context and ConnectTimeout apply only to opening the stream. The stream then lasts until the returned cancel
// function is called or the link is closed. Either event also cancels the returned context.
func openStream[Q, A any](
	opening context.Context, l *link, open func(context.Context, ...grpc.CallOption) (grpc.BidiStreamingClient[Q, A], error), first *Q,
) (stream grpc.BidiStreamingClient[Q, A], ctx context.Context, cancel context.CancelCauseFunc, err error) {
	ctx, cancel = context.WithCancelCause(l.ctx)
	opening, opened := context.WithTimeoutCause(opening, l.cfg.ConnectTimeout, errSilent)
	defer opened()
	giveUp := func() { cancel(context.Cause(opening)) }
	late := context.AfterFunc(opening, giveUp)

	stream, err = open(ctx)
	if err == nil && first != nil {
		err = stream.Send(first)
	}
	if err == nil {
		if header, headerErr := stream.Header(); header == nil || headerErr != nil {
			_, err = stream.Recv() // Recv returns the error that ended the stream
		}
	}

	if !late() {
		giveUp() // the AfterFunc has fired, but may not have canceled ctx yet
	}
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if err != nil {
		cancel(err)
	}
	return stream, ctx, cancel, err
}

package peer

import (
	"context"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

const (
	// keepaliveTime is how often a connection on which nothing happens is tried;
	// the library has no shorter one.
	keepaliveTime = 10 * time.Second
	// keepaliveMin is how often others may try it.
	keepaliveMin = 5 * time.Second
	// keepaliveTimeout is after how long it then counts as dead.
	keepaliveTimeout = 3 * time.Second
	// redialMax is the longest delay between attempts to reconnect. The library keeps trying while a node
	// is down, and calls fail until it succeeds.
	redialMax = 50 * time.Millisecond
)

// dial makes the connection to a node, which is established when it is needed, and
// again when it is lost; each time to the address that the node has by then.
func dial(cfg *PoolConfig, node string, window int32) (*grpc.ClientConn, error) {
	security := insecure.NewCredentials()
	if cfg.TLS != nil {
		security = hostCredentials{credentials.NewTLS(cfg.TLS)}
	}
	return grpc.NewClient("passthrough:///"+node,
		grpc.WithTransportCredentials(security),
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

// openStream opens a stream to the link's node, writes the first message, unless that is nil, and waits until the node
// has taken the stream. From then on the library never begins it anew by itself, which would hide what was written and
// what was not. opening bounds the beginning, which has a limit of its own too; the stream ends with ctx, by cancel or
// with the link.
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
			_, err = stream.Recv() // tells why
		}
	}
	if !late() {
		giveUp() // it is about to be called, or was
	}
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if err != nil {
		cancel(err)
	}
	return stream, ctx, cancel, err
}

// hostConn is a connection to a host that was named.
type hostConn struct {
	net.Conn
	host string
}

// hostCredentials verify that a certificate is good for the host that was dialed:
// the library knows the node's id alone.
type hostCredentials struct {
	credentials.TransportCredentials
}

// ClientHandshake implements credentials.TransportCredentials.
func (c hostCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if named, ok := raw.(hostConn); ok {
		authority, raw = named.host, named.Conn
	}
	return c.TransportCredentials.ClientHandshake(ctx, authority, raw)
}

// Clone implements credentials.TransportCredentials.
func (c hostCredentials) Clone() credentials.TransportCredentials {
	return hostCredentials{c.TransportCredentials.Clone()}
}

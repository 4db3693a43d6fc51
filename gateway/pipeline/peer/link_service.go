package peer

import (
	"context"
	"net"
	"sync/atomic"

	"google.golang.org/grpc"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// linkChunkBytes is the largest message on a link connection.
const linkChunkBytes = 16 << 10

// A LinkHandler serves link connections, which carry probes and tunnels between nodes.
type LinkHandler interface {
	// Serve returns when the connection ends.
	Serve(ctx context.Context, conn net.Conn)
}

// OpenLink opens a link connection on top of an existing network connection, which must lead to a node's peer port. That node
// passes its end of the link connection to ServerConfig.Links. It uses only ClusterID, TLS and Revocations. Closing raw
// makes a pending OpenLink call fail, and closes the connection that OpenLink has returned.
func OpenLink(ctx context.Context, cfg PoolConfig, raw net.Conn, node, address string) (net.Conn, error) {
	var used atomic.Bool
	cfg.ConnectTimeout = timeoutDefault
	cfg.Address = func(string) string { return address }
	cfg.Dial = func(context.Context, *net.Dialer, string) (net.Conn, error) {
		if used.Swap(true) {
			return nil, net.ErrClosed
		}
		return raw, nil
	}

	client, err := dial(&cfg, node, windowBytes)
	if err != nil {
		return nil, err
	}
	stream, err := internalv1grpc.NewLinkServiceClient(client).OpenLink(context.WithoutCancel(ctx))
	if err != nil {
		_ = client.Close() // no stream was opened
		return nil, err
	}

	conn, pipe := net.Pipe()
	go func() { // exits when conn is closed or the stream ends
		pump(pipe, stream.Recv, func(data []byte) error { return stream.Send(&internalv1.OpenLinkRequest{Data: data}) })
		_ = client.Close() // this ends the stream
	}()
	return conn, nil
}

// linkServer implements LinkService.
type linkServer struct {
	internalv1grpc.UnimplementedLinkServiceServer
	server *Server
}

// OpenLink implements LinkService.
func (l linkServer) OpenLink(stream grpc.BidiStreamingServer[internalv1.OpenLinkRequest, internalv1.OpenLinkResponse]) error {
	if err := l.server.admit(stream.Context()); err != nil {
		return err
	}
	conn, pipe := net.Pipe()
	go func() { // this goroutine exits when the stream ends
		defer conn.Close()
		l.server.cfg.Links.Serve(stream.Context(), conn)
	}()
	pump(pipe, stream.Recv, func(data []byte) error { return stream.Send(&internalv1.OpenLinkResponse{Data: data}) })
	return nil
}

// pump copies between a pipe and a stream until either ends. The caller must then end the stream.
func pump[M interface{ GetData() []byte }](pipe net.Conn, receive func() (M, error), send func([]byte) error) {
	defer pipe.Close()
	go func() {
		defer pipe.Close()
		for {
			message, err := receive()
			if err != nil {
				return
			}
			if _, err := pipe.Write(message.GetData()); err != nil {
				return
			}
		}
	}()
	buf := make([]byte, linkChunkBytes)
	for {
		if n, err := pipe.Read(buf); err != nil || send(buf[:n]) != nil {
			return
		}
	}
}

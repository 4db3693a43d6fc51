package transport

import (
	"context"
	"crypto/tls"
	"fmt"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// messageConn is a connection for messages. It implements raftio.IConnection.
//
// A follower may send nothing to another node for a long time. If that node restarts meanwhile, the first write to the old
// connection is lost silently, and the second fails. The Raft library then drops all messages to that node for half a
// second, including votes that an election needs. messageConn therefore detects that the peer has closed the connection,
// and reconnects before the next write. It also reconnects when its plaintext connection is no longer allowed.
type messageConn struct {
	*sender
	transport *Transport
	ctx       context.Context //nolint:containedctx // the context is stored because the Raft library passes it only once
	target    string
	gone      <-chan struct{} // closed when the other side has ended the connection
}

func newMessageConn(ctx context.Context, t *Transport, target string, s *sender) *messageConn {
	return &messageConn{sender: s, transport: t, ctx: ctx, target: target, gone: s.watch()}
}

// watch returns a channel that is closed when either side ends the connection. The peer never writes to a message connection,
// so any received byte also counts as the end.
func (s *sender) watch() <-chan struct{} {
	gone := make(chan struct{})
	go func() { // this goroutine exits when the connection ends
		defer close(gone)
		var b [1]byte
		_, _ = s.conn.Read(b[:])
	}()
	return gone
}

// SendMessageBatch implements raftio.IConnection. After an error, the connection is unusable.
func (c *messageConn) SendMessageBatch(batch pb.MessageBatch) error {
	select {
	case <-c.gone:
		if err := c.reconnect(); err != nil {
			return err
		}
	default:
		if err := c.secure(); err != nil {
			return err
		}
	}
	frame := c.frame(batch.SizeUpperLimit())
	n, err := batch.MarshalTo(frame[frameHeaderBytes:])
	if err != nil {
		return fmt.Errorf("encode a batch of messages: %w", err)
	}
	return c.send(frame[:frameHeaderBytes+n], batchBytesMax)
}

// reconnect makes one attempt to replace the connection.
func (c *messageConn) reconnect() error {
	s, err := c.transport.connect(c.ctx, c.target, kindMessages)
	if err != nil {
		return err
	}
	c.Close()
	c.sender, c.gone = s, s.watch()
	return nil
}

// secure replaces a plaintext connection once the policy requires TLS. It leaves the old connection for the peer to close. If that
// connection ended before the new one had delivered a message, the peer would assume that this node has crashed, and start an election.
func (c *messageConn) secure() error {
	if _, secured := c.conn.(*tls.Conn); secured || c.transport.cfg.TLS.Client() == nil {
		return nil
	}
	s, err := c.transport.connect(c.ctx, c.target, kindMessages)
	if err != nil {
		return err
	}
	go func(old *sender, gone <-chan struct{}) { // the connection also ends with ctx
		<-gone
		old.Close()
	}(c.sender, c.gone)
	c.sender, c.gone = s, s.watch()
	return nil
}

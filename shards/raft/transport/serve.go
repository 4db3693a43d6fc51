package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

const (
	// handshakeTimeout limits the whole handshake, including TLS.
	handshakeTimeout = 5 * time.Second
	// writeTimeout limits how long one write may wait for the peer.
	writeTimeout = 10 * time.Second
	// stallTimeout limits a pause in the middle of a frame.
	stallTimeout = 10 * time.Second
	// These are the idle timeouts of incoming connections. They are based on dragonboat's own timeouts: it closes an idle message
	// connection after a minute, and keeps an incomplete snapshot for 15 minutes.
	messagesIdle = 2 * time.Minute
	snapshotIdle = 15 * time.Minute
	// lingerBytesMax limits how many bytes are read and discarded from a rejected peer before its connection is closed (see
	// linger).
	lingerBytesMax = 16 << 10
)

// serve handles an incoming connection until it ends.
func (t *Transport) serve(ctx context.Context, raw net.Conn) {
	tune(raw)
	_ = raw.SetDeadline(time.Now().Add(handshakeTimeout)) // it fails only on a closed connection, which cannot be read either
	socket, security, err := t.cfg.TLS.Accept(direct(raw))
	if err != nil {
		t.reject(ctx, raw, err)
		return
	}
	defer socket.Close()
	conn, h, err := t.receive(ctx, socket, security)
	if err != nil {
		t.reject(ctx, raw, err)
		return
	}

	open := t.metrics.open(directionIn, h.kind)
	open.Inc()
	defer open.Dec()
	switch h.kind {
	case kindMessages:
		err = t.serveMessages(conn, h.from)
	case kindSnapshot:
		err = t.serveSnapshot(conn)
	case kindLink:
		t.cfg.ServeLink(ctx, conn)
	}

	if err != nil && ctx.Err() == nil {
		t.cfg.Log.Debug("connection ended", "node_id", h.from, "address", raw.RemoteAddr().String(), "kind", h.kind.String(), "err", err)
	}
}

// reject counts and logs a failed handshake.
func (t *Transport) reject(ctx context.Context, raw net.Conn, err error) {
	if ctx.Err() != nil {
		return
	}
	t.metrics.refused(reasonOf(err))
	t.cfg.Log.Debug("connection refused", "address", raw.RemoteAddr().String(), "err", err)
	linger(raw)
}

// receive performs the accepting side of the handshake. security is nil for a plaintext connection.
func (t *Transport) receive(ctx context.Context, raw net.Conn, security *tls.Config) (net.Conn, hello, error) {
	conn := raw
	if security != nil {
		secure := tls.Server(raw, t.cfg.Revocations.Bind(strictServer(security), raw))
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, hello{}, &tlsError{err}
		}
		conn = secure
	}

	h, err := readHello(conn)
	if err == nil {
		err = t.checkHello(h)
	} else if other, ok := errors.AsType[*versionError](err); ok {
		err = &refusal{otherVersion, fmt.Sprintf("it speaks version %d of the Raft port's protocol, and this node version %d", version, other.theirs)}
	}

	refused, isRefusal := errors.AsType[*refusal](err)
	if err != nil && !isRefusal {
		return nil, hello{}, err
	}
	reply := answer{verdict: welcome}
	if isRefusal {
		reply = answer{verdict: refused.verdict, words: refused.words}
	}

	if _, writeErr := conn.Write(reply.encode()); writeErr != nil {
		err = errors.Join(err, writeErr)
	}
	if err != nil {
		return nil, hello{}, err
	}
	return conn, h, conn.SetDeadline(time.Time{})
}

// checkHello validates a hello. Its error is sent to the dialing node, which logs it. In the error's text, "this node" therefore
// means the dialing node.
func (t *Transport) checkHello(h hello) error {
	switch {
	case h.cluster != t.cfg.ClusterID:
		return &refusal{otherCluster, fmt.Sprintf("it belongs to cluster %q, and this node to %q", t.cfg.ClusterID, h.cluster)}
	case h.to != t.cfg.NodeID:
		return &refusal{otherNode, fmt.Sprintf("you reached node %q, not %q", t.cfg.NodeID, h.to)}
	case h.kind != kindMessages && h.kind != kindSnapshot && (h.kind != kindLink || t.cfg.ServeLink == nil):
		return &refusal{unknownKind, fmt.Sprintf("it does not support connections of %s", h.kind)}
	}
	return nil
}

func (t *Transport) serveMessages(conn net.Conn, from string) error {
	frames := newFrameReader(conn, batchBytesMax, messagesIdle)
	received := t.metrics.received(kindMessages)
	counted := false
	defer func() {
		if counted {
			t.senders.remove(from)
		}
	}()
	for {
		payload, err := frames.next()
		if err != nil {
			return t.ended(err)
		}
		received.Add(float64(frameHeaderBytes + len(payload)))
		batch, err := decodeBatch(payload)
		if err != nil {
			return t.ended(err)
		}
		if !counted {
			counted = true
			t.senders.add(from)
		}
		t.onMessages(batch)
	}
}

func (t *Transport) serveSnapshot(conn net.Conn) error {
	frames := newFrameReader(conn, chunkBytesMax, snapshotIdle)
	received := t.metrics.received(kindSnapshot)
	for {
		payload, err := frames.next()
		if err != nil {
			return t.ended(err)
		}
		received.Add(float64(frameHeaderBytes + len(payload)))
		chunk, err := decodeChunk(payload)
		if err != nil {
			return t.ended(err)
		}
		if !t.onChunk(chunk) {
			return errChunkRefused
		}
		if !chunk.IsLastChunk() {
			continue
		}
		if err := conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
			return err
		}
		if _, err := conn.Write([]byte{snapshotDone}); err != nil {
			return err
		}
	}
}

// ended examines the error that ended a connection. It returns nil if the peer closed the connection cleanly between frames, and
// otherwise returns the error. If the error is due to a corrupt frame, it also increments the metric for bad frames.
func (t *Transport) ended(err error) error {
	if isDamage(err) {
		t.metrics.badFrames.Inc()
		return err
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// isDamage reports whether an error was caused by corrupt data, rather than by a broken connection.
func isDamage(err error) bool {
	if errors.Is(err, errMalformed) {
		return true // malformed data counts as damage even if the decoder's error wraps an I/O error
	}
	_, network := errors.AsType[net.Error](err)
	return !network && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, net.ErrClosed)
}

// linger gives a rejected peer time to read why it was rejected. It closes only the sending half of the connection, and discards
// incoming data, because closing a socket with unread data could reset the connection and lose the response. The handshake
// deadline limits how long this takes.
func linger(conn net.Conn) {
	if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.CopyN(io.Discard, conn, lingerBytesMax)
	}
}

package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
)

// dialTimeout limits the time to establish a TCP connection.
const dialTimeout = 5 * time.Second

// GetConnection implements raftio.ITransport. It opens a message connection to a node, which is closed when ctx is done. Its
// error is a *ConnectError.
func (t *Transport) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	s, err := t.connect(ctx, target, kindMessages)
	if err != nil {
		return nil, err
	}
	return newMessageConn(ctx, t, target, s), nil
}

// GetSnapshotConnection implements raftio.ITransport. It opens a connection to a node for one snapshot, which is closed when
// ctx is done. Its error is a *ConnectError.
func (t *Transport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	s, err := t.connect(ctx, target, kindSnapshot)
	if err != nil {
		return nil, err
	}
	s.limiter = t.snapshots
	return &snapshotConn{s}, nil
}

func (t *Transport) connect(ctx context.Context, target string, k kind) (*sender, error) {
	address, ok := t.cfg.Resolve(target)
	if !ok {
		return nil, t.unreached(target, "", reasonAddress, errors.New("its address is unknown"))
	}
	raw, err := t.dial(ctx, address)
	if err != nil {
		why := reasonDial
		if ctx.Err() != nil {
			why = reasonStopping
		}
		return nil, t.unreached(target, address, why, err)
	}

	tune(raw)
	// The Raft library cancels its context when it shuts down. Close the connection at that point, so that waiting for a slow
	// node does not delay the shutdown (X4).
	release := context.AfterFunc(ctx, func() { _ = raw.Close() })
	conn, err := t.introduce(ctx, direct(raw), address, hello{kind: k, cluster: t.cfg.ClusterID, from: t.cfg.NodeID, to: target})
	if err != nil {
		release()
		_ = raw.Close()
		why := reasonOf(err)
		if ctx.Err() != nil {
			why = reasonStopping
		}
		return nil, t.unreached(target, address, why, err)
	}
	t.complaints.reached(target, address)
	return newSender(ctx, conn, release, t.metrics, k), nil
}

func (t *Transport) dial(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	if t.cfg.Source != nil {
		dialer.LocalAddr = &net.TCPAddr{IP: t.cfg.Source}
	}
	if t.cfg.Dial != nil {
		return t.cfg.Dial(ctx, &dialer, address)
	}
	return dialer.DialContext(ctx, "tcp", address)
}

// introduce performs the dialing side of the handshake.
func (t *Transport) introduce(ctx context.Context, raw net.Conn, address string, h hello) (net.Conn, error) {
	if err := raw.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	conn := raw
	if cfg := t.cfg.TLS.Client(); cfg != nil {
		cfg, err := clientFor(strictClient(cfg), address)
		if err != nil {
			return nil, err
		}
		secure := tls.Client(raw, t.cfg.Revocations.Bind(cfg, raw))
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, &tlsError{err}
		}
		conn = secure
	}

	if _, err := conn.Write(h.encode()); err != nil {
		return nil, fmt.Errorf("say hello: %w", err)
	}
	reply, err := readAnswer(conn)
	if err != nil {
		return nil, fmt.Errorf("read the response: %w", err)
	}

	if reply.verdict != welcome {
		return nil, &refusal{verdict: reply.verdict, words: reply.words}
	}
	return conn, conn.SetDeadline(time.Time{})
}

// unreached counts and logs a failure to reach a node.
func (t *Transport) unreached(target, address string, why reason, err error) error {
	t.metrics.unreached(why)
	failed := &ConnectError{NodeID: target, Address: address, Err: err, reason: why}
	if why != reasonStopping {
		t.complaints.report(failed, time.Now())
	}
	return failed
}

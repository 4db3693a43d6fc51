// Package nodetls decides how each connection between two nodes is secured.
//
// Nodes use mutual TLS, with certificates from a CA or from a join secret. The exception is a cluster without certificates that is
// below feature level 13. Its nodes may be of a version that knows only plaintext, so they dial in plaintext and accept both.
package nodetls

import (
	"crypto/tls"
	"io"
	"net"
	"sync"
)

// A Policy holds a node's current settings for the peer and Raft ports. It is safe for concurrent use. A nil *Policy uses only
// plaintext.
type Policy struct {
	mu             sync.Mutex
	server, client *tls.Config
	plaintext      bool
	// open has the incoming plaintext connections.
	open map[*plainConn]struct{}
}

// New returns a policy that requires TLS.
func New(server, client *tls.Config) *Policy {
	return &Policy{server: server, client: client, open: make(map[*plainConn]struct{})}
}

// Set changes the settings for new connections. With plaintext, the node dials in plaintext, and accepts plaintext as well as TLS.
func (p *Policy) Set(server, client *tls.Config, plaintext bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.server, p.client, p.plaintext = server, client, plaintext
}

// Client returns the configuration for an outgoing connection, or nil for plaintext.
func (p *Policy) Client() *tls.Config {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.plaintext {
		return nil
	}
	return p.client
}

// HandshakeRecord is the first byte of every TLS connection. No plaintext protocol between nodes starts with it.
const HandshakeRecord = 0x16

// Accept returns the connection to use in place of an incoming one, and its TLS configuration, or nil for plaintext. It may wait
// for the first byte, so raw must have a deadline. The caller must close the returned connection.
func (p *Policy) Accept(raw net.Conn) (net.Conn, *tls.Config, error) {
	if p == nil {
		return raw, nil, nil
	}
	p.mu.Lock()
	server, plaintext := p.server, p.plaintext
	p.mu.Unlock()
	if !plaintext {
		return raw, server, nil
	}
	first := make([]byte, 1)
	if _, err := io.ReadFull(raw, first); err != nil {
		return nil, nil, err
	}
	peeked := &peekedConn{Conn: raw, unread: first}
	p.mu.Lock()
	defer p.mu.Unlock()
	if first[0] == HandshakeRecord || !p.plaintext {
		return peeked, p.server, nil
	}
	conn := &plainConn{peeked, p}
	p.open[conn] = struct{}{}
	return conn, nil, nil
}

// ClosePlaintext closes the incoming plaintext connections.
func (p *Policy) ClosePlaintext() {
	p.mu.Lock()
	open := p.open
	p.open = make(map[*plainConn]struct{})
	p.mu.Unlock()
	for conn := range open {
		_ = conn.Close() // its server may have closed it already
	}
}

// A peekedConn returns the byte that Accept has read before the rest.
type peekedConn struct {
	net.Conn
	unread []byte
}

// Read implements net.Conn.
func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// A plainConn is listed in its policy until it is closed.
type plainConn struct {
	net.Conn
	policy *Policy
}

// Close implements net.Conn.
func (c *plainConn) Close() error {
	c.policy.mu.Lock()
	delete(c.policy.open, c)
	c.policy.mu.Unlock()
	return c.Conn.Close()
}

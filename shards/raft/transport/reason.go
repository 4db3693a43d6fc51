package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
)

// reason classifies a failed connection attempt. It is used as a metric label, so there are few values.
type reason string

const (
	reasonFull      reason = "full"      // the connection limit was reached
	reasonTimeout   reason = "timeout"   // the peer did not respond in time
	reasonTLS       reason = "tls"       // TLS is missing, or a certificate is invalid
	reasonMalformed reason = "malformed" // the peer uses another protocol
	reasonClosed    reason = "closed"    // the peer closed the connection during the handshake
	reasonVersion   reason = "version"
	reasonCluster   reason = "cluster"
	reasonNode      reason = "node"
	reasonKind      reason = "kind"
	reasonAddress   reason = "address" // the node's address is unknown
	reasonDial      reason = "dial"    // nothing listens at the node's address
	reasonStopping  reason = "stopping"
)

// advice returns what an operator should do about the failure.
func (r reason) advice() string {
	switch r {
	case reasonTimeout:
		return "check whether that node is frozen or overloaded"
	case reasonTLS:
		return "both nodes need the same join secret, or node certificates that come from the same CA, are not revoked, cover the advertised hosts, " +
			"and allow both server and client use: see 'flotilla cert node --help'"
	case reasonMalformed:
		return "check that the address is a node's Raft port, and that both nodes use TLS or neither does"
	case reasonClosed, reasonFull:
		return "check that node's log, and that both nodes use TLS or neither does"
	case reasonVersion, reasonKind:
		return "upgrade the older of the two nodes"
	case reasonCluster:
		return "correct the address that the node advertises, or move the other cluster's node to another address"
	case reasonNode:
		return "correct the address that the node advertises"
	case reasonAddress:
		return "start the node, so that it registers its address"
	case reasonDial:
		return "check that the node is running, and that its Raft port is reachable from here"
	default:
		return ""
	}
}

// A ConnectError reports why a node could not be reached. Its message includes advice for the operator.
type ConnectError struct {
	// NodeID identifies the node. Address is the address that was dialed, or empty if it is unknown.
	NodeID, Address string
	// Err is the underlying error.
	Err    error
	reason reason
}

func (e *ConnectError) Error() string {
	at := ""
	if e.Address != "" {
		at = " at " + e.Address
	}
	text := fmt.Sprintf("reach node %s%s: %v", e.NodeID, at, e.Err)
	if advice := e.reason.advice(); advice != "" {
		text += ": " + advice
	}
	return text
}

func (e *ConnectError) Unwrap() error { return e.Err }

// refusal is the error for a hello that the other node has rejected. It includes that node's explanation.
type refusal struct {
	verdict verdict
	words   string
}

func (e *refusal) Error() string { return e.words }

// reason returns the metric label for a verdict that rejects a hello.
func (v verdict) reason() reason {
	switch v {
	case otherVersion:
		return reasonVersion
	case otherCluster:
		return reasonCluster
	case otherNode:
		return reasonNode
	case unknownKind:
		return reasonKind
	default:
		return reasonMalformed
	}
}

// reasonOf classifies a handshake error.
func reasonOf(err error) reason {
	if refused, ok := errors.AsType[*refusal](err); ok {
		return refused.verdict.reason()
	}
	if _, ok := errors.AsType[*versionError](err); ok {
		return reasonVersion
	}
	switch {
	case errors.Is(err, context.Canceled):
		return reasonStopping
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return reasonTimeout
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed),
		errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return reasonClosed // this also applies if the connection was closed in the middle of a TLS handshake
	case isTLS(err):
		return reasonTLS
	}
	return reasonMalformed
}

// isTLS reports whether an error comes from the TLS layer, rather than from the data that was sent over it.
func isTLS(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return true // a TLS alert from the peer, which has no exported error type
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return true
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return true
	}
	_, ok := errors.AsType[*tlsError](err)
	return ok
}

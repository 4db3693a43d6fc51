package transport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
)

// alpn is the TLS application protocol name of the Raft port. Requiring it prevents a connection that was meant for another port
// from being accepted here.
const alpn = "flotilla-raft/1"

var (
	errNoCertificate = errors.New("the peer presented no certificate")
	errNotNode       = errors.New("the certificate is not a node certificate: it must allow both server and client use")
)

// VerifyNode accepts only certificates that allow both server and client use. Node certificates do, and client certificates do
// not. Use it as tls.Config.VerifyConnection, in addition to the normal verification.
func VerifyNode(state tls.ConnectionState) error {
	if len(state.PeerCertificates) == 0 {
		return errNoCertificate
	}
	uses := state.PeerCertificates[0].ExtKeyUsage
	if !slices.Contains(uses, x509.ExtKeyUsageServerAuth) || !slices.Contains(uses, x509.ExtKeyUsageClientAuth) {
		return errNotNode
	}
	return nil
}

// tlsError marks a TLS handshake error, because many of them have no type of their own.
type tlsError struct{ err error }

func (e *tlsError) Error() string { return e.err.Error() }
func (e *tlsError) Unwrap() error { return e.err }

// strictServer returns a copy of a server configuration with the transport's mandatory settings.
func strictServer(cfg *tls.Config) *tls.Config {
	cfg = strict(cfg)
	cfg.ClientAuth = tls.RequireAndVerifyClientCert
	cfg.GetConfigForClient = nil // a configuration that this callback returned would override the settings here
	// Require a certificate on every connection. Connections last for hours, so session resumption would save little.
	cfg.SessionTicketsDisabled = true
	return cfg
}

func strictClient(cfg *tls.Config) *tls.Config {
	cfg = strict(cfg)
	cfg.InsecureSkipVerify = false
	cfg.ClientSessionCache = nil
	return cfg
}

func strict(cfg *tls.Config) *tls.Config {
	cfg = cfg.Clone()
	cfg.MinVersion = tls.VersionTLS13
	cfg.NextProtos = []string{alpn}
	more := cfg.VerifyConnection
	cfg.VerifyConnection = func(state tls.ConnectionState) error {
		if err := VerifyNode(state); err != nil || more == nil {
			return err
		}
		return more(state)
	}
	return cfg
}

// clientFor returns a configuration that verifies the peer's certificate against the host in address, unless ServerName is set.
func clientFor(cfg *tls.Config, address string) (*tls.Config, error) {
	if cfg.ServerName != "" {
		return cfg, nil
	}
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	cfg = cfg.Clone()
	cfg.ServerName = host
	return cfg, nil
}

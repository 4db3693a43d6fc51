package tlsfiles

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/flotillakv/flotilla/shards/raft/transport"
)

// Env holds the dependencies of an Identity.
type Env struct {
	// Now is the wall clock.
	Now func() time.Time
	// Log records successful and failed certificate reloads.
	Log *slog.Logger
}

// An Identity is a node's certificate for one or more ports. It is safe for concurrent use.
type Identity struct {
	files    Files
	reloader *reloader
	roots    *x509.CertPool // nil without Files.CA
	// rootsEnd is when the last CA expires.
	rootsEnd time.Time
}

// Load reads the files. Its errors name the flags, usually as a *FileError.
func Load(files Files, env Env) (*Identity, error) {
	if files.Cert.Value == "" {
		return nil, fmt.Errorf("%s is missing: %s", files.Cert.Flag, adviceMake)
	}
	if err := files.Validate(); err != nil {
		return nil, err
	}
	reloader, err := newReloader(files, env)
	if err != nil {
		return nil, err
	}
	i := &Identity{files: files, reloader: reloader}
	if files.CA.Value != "" {
		if i.roots, i.rootsEnd, err = readAuthority(files.CA, env.Now()); err != nil {
			return nil, err
		}
	}
	return i, nil
}

// Leaf returns the current certificate.
func (i *Identity) Leaf() *x509.Certificate { return i.reloader.get().Leaf }

// Ends returns when the certificate or its CA expires, whichever is first.
func (i *Identity) Ends() time.Time {
	end := i.reloader.get().Leaf.NotAfter
	if i.roots != nil && i.rootsEnd.Before(end) {
		return i.rootsEnd
	}
	return end
}

// Ops returns the configuration for the ops port, which does not use client certificates.
func (i *Identity) Ops() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: i.reloader.forServer,
		NextProtos:     []string{"h2", "http/1.1"},
	}
}

// API returns the configuration for the API port. If there is a CA, clients may present a certificate.
func (i *Identity) API() *tls.Config {
	cfg := i.Ops()
	if i.roots != nil {
		cfg.ClientCAs, cfg.ClientAuth = i.roots, tls.VerifyClientCertIfGiven
		resumeOnlyWithoutCertificate(cfg)
	}
	return cfg
}

// resumeOnlyWithoutCertificate makes clients present their certificate on every connection. A resumed TLS session
// would keep the old certificate after the client has replaced it.
func resumeOnlyWithoutCertificate(cfg *tls.Config) {
	cfg.UnwrapSession = cfg.DecryptTicket // clones must use the same ticket keys
	cfg.WrapSession = func(conn tls.ConnectionState, session *tls.SessionState) ([]byte, error) {
		if len(conn.PeerCertificates) > 0 {
			return []byte{0}, nil // a ticket is required, and an invalid one leads to a full handshake
		}
		return cfg.EncryptTicket(conn, session)
	}
}

// Etcd is like API, for the etcd port.
func (i *Identity) Etcd() *tls.Config {
	cfg := i.API()
	cfg.NextProtos = nil // the gRPC server adds its own
	return cfg
}

// Nodes returns the mutual TLS configurations for the Raft and peer ports. Both sides must present a node
// certificate from the CA. A certificate that peers would reject is an error, both here and on reload.
func (i *Identity) Nodes() (server, client *tls.Config, err error) {
	if i.roots == nil {
		return nil, nil, errors.New("TLS between nodes requires a CA: specify it together with " + i.files.Cert.Flag)
	}
	err = i.reloader.addCheck(func(pair *tls.Certificate, now time.Time) error {
		return checkNode(i.files, pair, i.roots, now)
	})
	if err != nil {
		return nil, nil, err
	}
	server = &tls.Config{
		MinVersion: tls.VersionTLS13, GetCertificate: i.reloader.forServer,
		ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: i.roots,
		VerifyConnection: transport.VerifyNode,
	}
	client = &tls.Config{
		MinVersion: tls.VersionTLS13, GetClientCertificate: i.reloader.forClient,
		RootCAs: i.roots, VerifyConnection: transport.VerifyNode,
	}
	return server, client, nil
}

// CheckHost returns an error unless the certificate is valid for an advertised host name or IP address.
func (i *Identity) CheckHost(setting Setting) error {
	leaf := i.reloader.get().Leaf
	if err := leaf.VerifyHostname(setting.Value); err != nil {
		return fmt.Errorf("%s: the certificate in %s is not valid for the advertised host %q: %w: set %[1]s to a host in the certificate, or create a new certificate with 'flotilla cert node --host %[3]s'",
			setting.Flag, i.files.Cert.Value, setting.Value, err)
	}
	return nil
}

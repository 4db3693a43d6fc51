package intercept

import (
	"context"
	"crypto/x509"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// drainAgeMin is how long a connection is used before it is drained. It limits the reconnects of a client that
	// has no new certificate.
	drainAgeMin = 2 * time.Second
	// drainWindow is how long before a certificate expires its connections start to be drained. Until then, it is
	// also the lifetime of a connection that has a rotated key and no streams.
	drainWindow = time.Minute
)

// errReconnect replaces an authentication error, which clients treat as final, on a connection whose certificate
// used to be valid. Released SDKs retry its reason.
var errReconnect = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHUTTING_DOWN, Code: codes.Unavailable,
	Message:    "the connection is closing because its client certificate or the certificate's API key is no longer valid",
	Advice:     "reconnect with a valid certificate",
	RetryAfter: 100 * time.Millisecond,
}

// certificate tracks the client certificate of one connection. A client presents a certificate only when it
// connects, so it has to reconnect to use a new one. The server therefore drains the connection: it asks the client
// to make further calls on a new connection, and lets running calls continue while the certificate is valid.
type certificate struct {
	setup      sync.Once
	connection *meter.Connection
	notAfter   time.Time
	user       User   // empty if the certificate names an etcd user or an operator
	goAway     func() // nil for net/http, which drains through a response header

	start sync.Once
	since time.Time
	// acceptedBy is set once the certificate has been found valid.
	acceptedBy atomic.Pointer[Authenticator]
	streams    atomic.Int32
	draining   atomic.Bool
	// revoked is set once a call has found that the certificate belongs to a deleted etcd user.
	revoked atomic.Bool
}

// TrackCertificate records the verified client certificate of a new gRPC connection. goAway asks the client to
// reconnect, and must not block. HTTP servers use DrainConnections instead.
func (m *Middleware) TrackCertificate(connection *meter.Connection, leaf *x509.Certificate, goAway func()) {
	c := certificateOf(connection, leaf, goAway)
	// gRPC clients connect in advance, so the certificate may expire before the first call.
	if left, _ := c.validity(m.running, m.Authenticator); left > 0 {
		c.startReviews(m)
		c.acceptedBy.Store(m.Authenticator)
	}
}

func certificateOf(connection *meter.Connection, leaf *x509.Certificate, goAway func()) *certificate {
	c := meter.StateOf[certificate](connection)
	c.setup.Do(func() {
		c.user, _ = ParseUser(leaf.Subject.CommonName) // other names have no key ID
		c.connection, c.notAfter, c.goAway = connection, leaf.NotAfter, goAway
	})
	return c
}

// DrainConnections makes HTTP clients reconnect when their certificate needs to be replaced. connectionOf returns the
// connection of a request's context.
func DrainConnections(connectionOf func(context.Context) *meter.Connection, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		connection := connectionOf(r.Context())
		if connection == nil || CommonName(r) == "" {
			next.ServeHTTP(w, r)
			return
		}
		c := certificateOf(connection, r.TLS.VerifiedChains[0][0], nil)
		if a := c.acceptedBy.Load(); a != nil && r.Header.Get("Authorization") == "" {
			if left := c.review(r.Context(), a); left <= 0 && r.ProtoMajor == 1 {
				// HTTP/1.1 clients expect that a reused connection may be closed, but many do not retry an error response.
				connection.Disconnect()
				return
			}
		}
		if c.draining.Load() {
			w.Header().Set("Connection", "close") // HTTP/2 sends GOAWAY for it
		}
		next.ServeHTTP(w, r)
	})
}

// UseCertificate completes the authentication of a call whose credential is the client certificate. err is the result
// of looking up the certificate's name. It also rejects a certificate that has expired since the handshake. If the
// certificate was valid earlier on this connection, the error is a retryable one, and the connection is drained.
func (a *Authenticator) UseCertificate(ctx context.Context, err error) error {
	call, c := callFrom(ctx), meter.StateOf[certificate](ConnectionOf(ctx))
	if call == nil || c == nil || c.connection == nil {
		return err
	}
	if errors.Is(err, etcdusers.ErrCertificateRevoked) {
		c.revoked.Store(true)
	}
	c.startReviews(call.middleware)
	if err := c.check(a.now(), err); err != nil {
		return err
	}
	c.acceptedBy.Store(a)
	call.certificate = c
	return nil
}

// check returns the error of a call or stream, given the result of looking up the certificate's name.
func (c *certificate) check(now time.Time, err error) error {
	keyInvalid := c.user.KeyID != "" && errors.Is(err, tenancy.ErrUnauthenticated)
	switch {
	case !keyInvalid && now.Before(c.notAfter):
		return err
	case c.acceptedBy.Load() == nil:
		return tenancy.ErrUnauthenticated
	}
	c.drain()
	return errReconnect
}

func (c *certificate) startReviews(m *Middleware) {
	c.start.Do(func() {
		c.since = m.Authenticator.now()
		c.reviewLater(m.running, m.Authenticator)
	})
}

// reviewLater reviews the connection periodically until it is closed. An idle HTTP connection has no response that
// could drain it, so it is closed before its next request would fail.
func (c *certificate) reviewLater(running context.Context, a *Authenticator) {
	time.AfterFunc(StillValidEvery, func() {
		if running.Err() != nil || c.connection.Closed() {
			return
		}
		// The idle time lets the last response reach the client.
		if c.review(running, a) <= drainAgeMin && c.draining.Load() && c.connection.IdleFor(StillValidEvery) {
			c.connection.Disconnect()
			return
		}
		c.reviewLater(running, a)
	})
}

// review drains the connection if that is due, and returns how long the certificate remains valid.
func (c *certificate) review(ctx context.Context, a *Authenticator) (left time.Duration) {
	left, rotated := c.validity(ctx, a)
	age := a.now().Sub(c.since)
	lapsed := left <= 0 && c.acceptedBy.Load() != nil
	// The new files can arrive at any time. Each reconnect halves the remaining time, so there are only a few.
	expiring := age >= drainAgeMin && left <= min(age, drainWindow)
	// Streams keep a drained connection open, so draining it early would use up the tenant's connection limit.
	replaceable := rotated && age >= drainWindow && c.streams.Load() == 0
	if lapsed || expiring || replaceable {
		c.drain()
	}
	return left
}

// validity returns how long both the certificate and its API key remain valid, and whether the key has a successor.
func (c *certificate) validity(ctx context.Context, a *Authenticator) (left time.Duration, rotated bool) {
	if c.revoked.Load() {
		return 0, false
	}
	left = c.notAfter.Sub(a.now())
	if c.user.KeyID == "" {
		return left, false
	}
	ctx, cancel := context.WithTimeout(ctx, StillValidEvery)
	defer cancel()
	key, err := a.records.APIKey(ctx, c.user.KeyID)
	switch {
	case errors.Is(err, tenancy.ErrUnauthenticated), err == nil && c.user.Tenant != "" && c.user.Tenant != key.Tenant:
		return 0, false
	case err != nil || key.Expire.IsZero(): // a catalog outage must not close connections
		return left, false
	}
	return min(left, key.Expire.Sub(a.now())), key.ReplacedBy != ""
}

func (c *certificate) drain() {
	if !c.draining.Swap(true) && c.goAway != nil {
		c.goAway()
	}
}

package flotilla

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

// httpClient is the default HTTP client. It uses HTTP/2 even without TLS, and falls back to HTTP/1.1 for
// proxies that require it. It diagnoses dropped connections to distinguish misconfiguration from outages.
type httpClient struct {
	tls *tls.Config
	// connect opens a connection.
	connect dialFunc
	http2   http.HTTP2Config
	servers sync.Map // *server, by scheme and host; as many as the client has URLs
}

// server is the client's state for one host. It has its own pools, because net/http cannot close the connections to a single host.
type server struct {
	// unencrypted uses only HTTP/2, because there is no negotiation without TLS. negotiating uses ALPN with TLS,
	// and HTTP/1.1 without it.
	unencrypted, negotiating *http.Client
	connections              connections
	first                    firstRequest
	// awaited counts the requests that have no response yet.
	awaited atomic.Int64
	// responded is true if the last request got a response.
	responded atomic.Bool
	// diagnosis is the one in progress, or nil.
	diagnosis atomic.Pointer[diagnosis]
	// http1Until is when to recheck a server that supports only HTTP/1.1, in Unix nanoseconds. It is 0 otherwise.
	http1Until atomic.Int64
	outage     outage
}

// protocolCacheTTL is how long protocol detection is cached, because proxies can be reconfigured.
const protocolCacheTTL = 5 * time.Minute

// http1IdleMax is the longest pause between requests after which HTTP/1.1 connections are reused. They have no pings, and a gateway
// may have dropped them silently, as it does while a process is frozen. A long poll takes less than this.
const http1IdleMax = awaitMax

// dialTimeout applies if there are other servers. It leaves time for a second DNS server, which is asked after 5 s.
const dialTimeout = 8 * time.Second

// newHTTPClient creates a client that detects dead servers with pings, sooner if there are others to fail over
// to.
func newHTTPClient(tlsConfig *tls.Config, others bool) *httpClient {
	quiet, unanswered := 15*time.Second, 5*time.Second
	dialer := new(net.Dialer)
	if others {
		dialer.Timeout = dialTimeout
		quiet, unanswered = 2*time.Second, 2*time.Second
	}
	return &httpClient{tls: tlsConfig, connect: dialer.DialContext, http2: http.HTTP2Config{
		SendPingTimeout:           quiet,
		PingTimeout:               unanswered,
		MaxReceiveBufferPerStream: 4 << 20,
		MaxReadFrameSize:          256 << 10,
	}}
}

// serverAt returns the state for the host of a URL.
func (c *httpClient) serverAt(u *url.URL) *server {
	key := serverKey(u)
	known, ok := c.servers.Load(key)
	if !ok {
		known, _ = c.servers.LoadOrStore(key, c.newServer())
	}
	s, _ := known.(*server)
	return s
}

func serverKey(u *url.URL) string { return u.Scheme + "://" + u.Host }

func (c *httpClient) newServer() *server {
	s := &server{first: firstRequest{sent: make(chan struct{})}}
	s.connections.dial, s.connections.closeIdle = c.connect, s.closeIdle
	client := func(protocols *http.Protocols) *http.Client {
		return &http.Client{
			Transport: &http.Transport{
				Proxy: http.ProxyFromEnvironment,
				// There is no IdleConnTimeout: see connections.
				DialContext: s.connections.open,
				// Cloned, because the transport modifies NextProtos.
				TLSClientConfig:     c.tls.Clone(),
				TLSHandshakeTimeout: 10 * time.Second,
				MaxIdleConnsPerHost: callsMax,
				Protocols:           protocols,
				HTTP2:               &c.http2,
			},
			// A redirected call would become a GET or lose its credential.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		}
	}
	unencrypted, negotiating := new(http.Protocols), new(http.Protocols)
	unencrypted.SetUnencryptedHTTP2(true)
	negotiating.SetHTTP1(true)
	negotiating.SetHTTP2(true)
	s.unencrypted, s.negotiating = client(unencrypted), client(negotiating)
	return s
}

// errSpeaksHTTP1 means that the server does not support HTTP/2.
var errSpeaksHTTP1 = errors.New("the server supports only HTTP/1.1")

// Do implements connect.HTTPClient.
func (c *httpClient) Do(req *http.Request) (*http.Response, error) {
	s := c.serverAt(req.URL)
	old := c.speaksHTTP1(req, s)
	if old && isBidiStream(req) {
		_ = req.Body.Close()
		return nil, errStreamsBlocked
	}
	if err := s.outage.check(); err != nil {
		closeBody(req)
		return nil, err
	}
	client := s.negotiating
	if req.URL.Scheme == "http" && !old {
		client = s.unencrypted
	}
	if unused := s.connections.use(); old && unused > http1IdleMax {
		client.CloseIdleConnections()
	}
	s.awaited.Add(1)
	response, err := s.first.do(client, req)
	s.awaited.Add(-1)
	if err == nil {
		s.responded.Store(true)
		s.outage.end()
		if response.ProtoMajor < 2 && !old { // if old, HTTP/2 was not attempted
			s.markHTTP1()
		}
		return response, nil
	}
	answered := s.responded.Swap(false)
	if req.Context().Err() != nil {
		if old && errors.Is(req.Context().Err(), context.DeadlineExceeded) {
			client.CloseIdleConnections() // they may be as dead as this one
		}
		return nil, err
	}
	if configErrorOf(req.URL, err) != nil {
		s.outage.end() // backoff would hide the configuration error from other callers
		return nil, err
	}
	s.outage.failed(err)
	// A single failure of a previously working server needs no diagnosis.
	if answered || old || neverConnected(err) || s.diagnosis.Load() == nil && !s.outage.mayDiagnose() {
		return nil, err
	}
	found := c.sharedDiagnosis(req, s)
	if found == nil {
		return nil, err
	}
	s.outage.end()
	if !errors.Is(found, errSpeaksHTTP1) {
		return nil, found
	}
	s.markHTTP1()
	again := req.Clone(req.Context()) // safe, because the server could not parse it
	if req.GetBody != nil {
		if again.Body, err = req.GetBody(); err != nil {
			return nil, fmt.Errorf("resend the request: %w", err)
		}
	}
	return c.Do(again)
}

// markHTTP1 records that the server supports only HTTP/1.1.
func (s *server) markHTTP1() { s.http1Until.Store(time.Now().Add(protocolCacheTTL).UnixNano()) }

// speaksHTTP1 reports whether to use HTTP/1.1 for a server. It periodically rechecks without delaying requests.
func (c *httpClient) speaksHTTP1(req *http.Request, s *server) bool {
	until := s.http1Until.Load()
	if until == 0 || time.Now().UnixNano() < until {
		return until != 0
	}
	if req.URL.Scheme == "https" {
		if s.http1Until.CompareAndSwap(until, 0) {
			s.negotiating.CloseIdleConnections() // renegotiate on a new connection
		}
		return false
	}
	// Without TLS, a request in the wrong protocol would fail, so use a separate probe.
	if s.http1Until.CompareAndSwap(until, time.Now().Add(protocolCacheTTL).UnixNano()) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(req.Context()), diagnoseTimeout)
		go func() {
			defer cancel()
			if c.speaksHTTP2(ctx, addressOf(req.URL)) {
				s.http1Until.Store(0)
			}
		}()
	}
	return true
}

// CloseIdleConnections closes idle connections.
func (c *httpClient) CloseIdleConnections() {
	for _, known := range c.servers.Range {
		s, _ := known.(*server)
		s.closeIdle()
	}
}

// disconnect closes the idle connections to the host of a URL, and reports whether others are still open.
func (c *httpClient) disconnect(u *url.URL) (open bool) {
	known, _ := c.servers.Load(serverKey(u))
	s, ok := known.(*server)
	if !ok {
		return false
	}
	if s.awaited.Load() > 0 { // a new connection is idle until its request has started, which would then dial again
		return true
	}
	s.closeIdle()
	return s.connections.any()
}

func (s *server) closeIdle() {
	s.unencrypted.CloseIdleConnections()
	s.negotiating.CloseIdleConnections()
}

// neverConnected reports whether err is a dial error, which means that the request was not sent.
func neverConnected(err error) bool {
	var e *net.OpError
	return errors.As(err, &e) && e.Op == "dial"
}

package flotilla

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// httpClient is a client's own. It speaks HTTP/2, also where nothing is encrypted, and
// HTTP/1.1 to a proxy that knows no better. Where a server breaks a connection off
// without a word it finds out why, so that a mistake is told from a failure.
type httpClient struct {
	tls *tls.Config
	// unencrypted speaks HTTP/2 alone, because nothing is negotiated without TLS;
	// negotiating speaks what TLS negotiates, and HTTP/1.1 without.
	unencrypted, negotiating *http.Client
	servers                  sync.Map // *server, by scheme and host; as many as the client has URLs
	connections              connections
}

// server is what is known of one.
type server struct {
	// answered tells that it answered the last request.
	answered atomic.Bool
	// examined is held by the one who finds out what is wrong: others try again meanwhile.
	examined sync.Mutex
	// oldUntil is until when it is taken to speak HTTP/1.1 alone, in Unix nanoseconds; 0
	// if it is not. Then somebody finds out whether it does still.
	oldUntil atomic.Int64
	outage   outage
}

// findingLasts is for how long a client goes by what it found out about the way to a
// server: proxies are set up anew now and then.
const findingLasts = 5 * time.Minute

// http1IdleMax is the longest pause between requests after which HTTP/1.1 connections are reused. They have no pings, and a gateway
// may have dropped them silently, as it does while a process is frozen. A long poll takes less than this.
const http1IdleMax = awaitMax

// newHTTPClient makes a client that notices a server that is gone without a word
// by a ping that nobody answers: sooner if there is another one to go to.
func newHTTPClient(tlsConfig *tls.Config, others bool) *httpClient {
	quiet, unanswered := 15*time.Second, 5*time.Second
	if others {
		quiet, unanswered = 2*time.Second, 2*time.Second
	}
	c := &httpClient{tls: tlsConfig}
	c.connections.dial, c.connections.closeIdle = new(net.Dialer).DialContext, c.CloseIdleConnections
	client := func(protocols *http.Protocols) *http.Client {
		return &http.Client{
			Transport: &http.Transport{
				Proxy: http.ProxyFromEnvironment,
				// There is no IdleConnTimeout: see connections.
				DialContext: c.connections.open,
				// A copy, because the transport adds the protocols that it speaks.
				TLSClientConfig:     tlsConfig.Clone(),
				TLSHandshakeTimeout: 10 * time.Second,
				MaxIdleConnsPerHost: callsMax,
				Protocols:           protocols,
				HTTP2: &http.HTTP2Config{
					SendPingTimeout:           quiet,
					PingTimeout:               unanswered,
					MaxReceiveBufferPerStream: 4 << 20,
					MaxReadFrameSize:          256 << 10,
				},
			},
			// A call that is sent elsewhere would become a GET, or lose its credential.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		}
	}
	unencrypted, negotiating := new(http.Protocols), new(http.Protocols)
	unencrypted.SetUnencryptedHTTP2(true)
	negotiating.SetHTTP1(true)
	negotiating.SetHTTP2(true)
	c.unencrypted, c.negotiating = client(unencrypted), client(negotiating)
	return c
}

// errSpeaksHTTP1 says that a request was not understood for its protocol.
var errSpeaksHTTP1 = errors.New("the server speaks HTTP/1.1 alone")

// Do implements connect.HTTPClient.
func (c *httpClient) Do(req *http.Request) (*http.Response, error) {
	known, _ := c.servers.LoadOrStore(req.URL.Scheme+"://"+req.URL.Host, new(server))
	s, _ := known.(*server)
	old := c.speaksHTTP1(req, s)
	if old && streamsBothWays(req) {
		_ = req.Body.Close()
		return nil, errHeldBack
	}
	if err := s.outage.check(); err != nil {
		closeBody(req)
		return nil, err
	}
	client := c.negotiating
	if req.URL.Scheme == "http" && !old {
		client = c.unencrypted
	}
	if unused := c.connections.use(); old && unused > http1IdleMax {
		client.CloseIdleConnections()
	}
	response, err := client.Do(req)
	if err == nil {
		s.answered.Store(true)
		s.outage.end()
		if response.ProtoMajor < 2 && !old { // else it was asked in no other way
			s.becomesOld()
		}
		return response, nil
	}
	answered := s.answered.Swap(false)
	if req.Context().Err() != nil {
		if old && errors.Is(req.Context().Err(), context.DeadlineExceeded) {
			client.CloseIdleConnections() // they may be as dead as this one
		}
		return nil, err
	}
	if mistakeOf(req.URL, err) != nil {
		s.outage.end() // a pause would hide the mistake from other callers
		return nil, err
	}
	s.outage.failed(err)
	// One failure of a server that answered before is a matter of course.
	if answered || old || neverConnected(err) || !s.outage.mayExamine() || !s.examined.TryLock() {
		return nil, err
	}
	found := c.examine(req)
	s.examined.Unlock()
	if found == nil {
		return nil, err
	}
	s.outage.end()
	if !errors.Is(found, errSpeaksHTTP1) {
		return nil, found
	}
	s.becomesOld()
	again := req.Clone(req.Context()) // it was not understood
	if req.GetBody != nil {
		if again.Body, err = req.GetBody(); err != nil {
			return nil, fmt.Errorf("send a request again: %w", err)
		}
	}
	return c.Do(again)
}

// becomesOld notes that a server speaks HTTP/1.1 alone.
func (s *server) becomesOld() { s.oldUntil.Store(time.Now().Add(findingLasts).UnixNano()) }

// speaksHTTP1 reports whether a server is taken to speak HTTP/1.1 alone. Now and then it has
// that found out anew, at nobody's cost.
func (c *httpClient) speaksHTTP1(req *http.Request, s *server) bool {
	until := s.oldUntil.Load()
	if until == 0 || time.Now().UnixNano() < until {
		return until != 0
	}
	if req.URL.Scheme == "https" {
		if s.oldUntil.CompareAndSwap(until, 0) {
			c.negotiating.CloseIdleConnections() // a new connection negotiates anew
		}
		return false
	}
	// Without TLS a request in the wrong protocol would fail, so none is tried with.
	if s.oldUntil.CompareAndSwap(until, time.Now().Add(findingLasts).UnixNano()) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(req.Context()), examineMax)
		go func() {
			defer cancel()
			if c.speaksHTTP2(ctx, addressOf(req.URL)) {
				s.oldUntil.Store(0)
			}
		}()
	}
	return true
}

// CloseIdleConnections closes what no request uses.
func (c *httpClient) CloseIdleConnections() {
	c.unencrypted.CloseIdleConnections()
	c.negotiating.CloseIdleConnections()
}

// neverConnected reports whether there was no connection that a request could
// have gone out on.
func neverConnected(err error) bool {
	var e *net.OpError
	return errors.As(err, &e) && e.Op == "dial"
}

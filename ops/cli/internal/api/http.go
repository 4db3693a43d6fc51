package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// An HTTPClient returns a helpful error when it sends plain HTTP to a TLS port.
type HTTPClient struct{ http http.Client }

// dialTimeout allows failover from a machine that is switched off, and therefore never refuses the connection.
const dialTimeout = 5 * time.Second

func newHTTPClient(config *tls.Config, dial term.DialFunc) *HTTPClient {
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	return &HTTPClient{http.Client{Transport: &http.Transport{
		TLSClientConfig: config, Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, DialContext: dial,
	}}}
}

// Do implements connect.HTTPClient.
func (c *HTTPClient) Do(req *http.Request) (*http.Response, error) {
	response, err := c.http.Do(req) //nolint:gosec,nolintlint // the user chooses the URL; whether gosec reports it depends on the callers
	if err != nil || response.StatusCode != http.StatusBadRequest || req.URL.Scheme != "http" || response.Header.Get("Content-Type") == "application/json" {
		return response, err //nolint:wrapcheck // connect classifies the error
	}
	defer response.Body.Close()
	const wordsMax = 4 << 10
	words, _ := io.ReadAll(io.LimitReader(response.Body, wordsMax))
	if wantsTLS.Match(words) {
		return nil, connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf("the server at %s requires TLS: use https:// in the URL", req.URL.Host))
	}
	response.Body = io.NopCloser(bytes.NewReader(words))
	return response, nil
}

// wantsTLS matches the response of Go servers, and of proxies such as nginx, to plain HTTP on a TLS port.
var wantsTLS = regexp.MustCompile(`(?i)HTTP request (was sent )?to (an )?HTTPS (server|port)`)

// Bearer sends a credential with each call.
type Bearer string

// WrapUnary implements connect.Interceptor.
func (c Bearer) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		req.Header().Set("Authorization", "Bearer "+string(c))
		return next(ctx, req)
	}
}

// WrapStreamingClient implements connect.Interceptor. The admin API has no streams.
func (Bearer) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// WrapStreamingHandler implements connect.Interceptor. Only servers use it.
func (Bearer) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}

// failoverTransport sends requests to the first reachable node, and keeps using it until a request times out.
type failoverTransport struct {
	http.RoundTripper
	nodes   []*url.URL
	current atomic.Int64
}

// SplitURLs splits a list of URLs, such as the value of --ops-url.
func SplitURLs(urls string) []string {
	return strings.FieldsFunc(urls, func(r rune) bool { return r == ',' || r == ' ' })
}

// WithFailover parses comma-separated base URLs. It returns the first URL, and a transport that fails over to the
// others.
func WithFailover(urls string, transport http.RoundTripper) (first string, _ http.RoundTripper, err error) {
	list := SplitURLs(urls)
	any := &failoverTransport{RoundTripper: transport}
	for _, text := range list {
		node, err := url.Parse(text)
		if err != nil || node.Host == "" {
			return "", nil, exit.Usagef("invalid URL %q: expected http://HOST:PORT or https://HOST:PORT", text)
		}
		any.nodes = append(any.nodes, node)
	}
	if len(list) > 1 {
		transport = any
	}
	return strings.TrimRight(cmp.Or(list...), "/"), transport, nil
}

// RoundTrip implements http.RoundTripper.
func (a *failoverTransport) RoundTrip(req *http.Request) (response *http.Response, err error) {
	start := a.current.Load()
	for tries := range int64(len(a.nodes)) {
		node := a.nodes[(start+tries)%int64(len(a.nodes))]
		attempt := req.Clone(req.Context())
		attempt.URL.Scheme, attempt.URL.Host, attempt.Host = node.Scheme, node.Host, ""
		if tries > 0 && req.Body != nil && req.Body != http.NoBody {
			if req.GetBody == nil {
				return nil, err
			}
			if attempt.Body, err = req.GetBody(); err != nil {
				return nil, err
			}
		}
		response, err = a.RoundTripper.RoundTrip(attempt)
		if err != nil && timedOut(req.Context()) {
			a.current.CompareAndSwap(start, start+tries+1)
			return nil, err
		}
		if way, lost := errors.AsType[*net.OpError](err); !lost || way.Op != "dial" { // the request may have arrived
			a.current.CompareAndSwap(start, start+tries)
			if err == nil {
				response.Body = &failoverBody{ReadCloser: response.Body, ctx: req.Context(), node: a, current: start + tries}
			}
			return response, err
		}
	}
	return nil, err
}

// timedOut reports whether a request exceeded its deadline. The node may be hung, so the next request uses another.
func timedOut(ctx context.Context) bool { return errors.Is(ctx.Err(), context.DeadlineExceeded) }

// failoverBody detects a timeout while the response body is read.
type failoverBody struct {
	io.ReadCloser
	ctx     context.Context //nolint:containedctx // the request's context
	node    *failoverTransport
	current int64
}

// Read implements io.Reader.
func (b *failoverBody) Read(p []byte) (n int, err error) {
	if n, err = b.ReadCloser.Read(p); err != nil && timedOut(b.ctx) {
		b.node.current.CompareAndSwap(b.current, b.current+1)
	}
	return n, err //nolint:wrapcheck // callers compare it with io.EOF
}

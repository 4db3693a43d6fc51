package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
)

// anyNode brings requests to the first of several nodes that can be reached, and stays with that one, unless a request runs out of time there.
type anyNode struct {
	http.RoundTripper
	nodes []*url.URL
	turn  atomic.Int64
}

// splitURLs splits the value of --ops-url.
func splitURLs(urls string) []string {
	return strings.FieldsFunc(urls, func(r rune) bool { return r == ',' || r == ' ' })
}

// reachAny reads base URLs that are separated by commas. Requests go to the first one, and the transport to another one while that is away.
func reachAny(urls string, transport http.RoundTripper) (first string, _ http.RoundTripper, err error) {
	list := splitURLs(urls)
	if len(list) <= 1 {
		return strings.TrimRight(strings.TrimSpace(urls), "/"), transport, nil
	}
	any := &anyNode{RoundTripper: transport}
	for _, text := range list {
		node, err := url.Parse(text)
		if err != nil || node.Host == "" {
			return "", nil, usageError{fmt.Errorf("--ops-url: %q is no URL such as https://n1.example.com:7703", text)}
		}
		any.nodes = append(any.nodes, node)
	}
	return strings.TrimRight(list[0], "/"), any, nil
}

// RoundTrip implements http.RoundTripper.
func (a *anyNode) RoundTrip(req *http.Request) (response *http.Response, err error) {
	turn := a.turn.Load()
	for tries := range int64(len(a.nodes)) {
		node := a.nodes[(turn+tries)%int64(len(a.nodes))]
		asked := req.Clone(req.Context())
		asked.URL.Scheme, asked.URL.Host, asked.Host = node.Scheme, node.Host, ""
		if tries > 0 && req.Body != nil && req.Body != http.NoBody {
			if req.GetBody == nil {
				return nil, err
			}
			if asked.Body, err = req.GetBody(); err != nil {
				return nil, err
			}
		}
		response, err = a.RoundTripper.RoundTrip(asked)
		if err != nil && late(req.Context()) {
			a.turn.CompareAndSwap(turn, turn+tries+1)
			return nil, err
		}
		if way, lost := errors.AsType[*net.OpError](err); !lost || way.Op != "dial" { // it may have arrived
			a.turn.CompareAndSwap(turn, turn+tries)
			if err == nil {
				response.Body = &awaitedBody{ReadCloser: response.Body, ctx: req.Context(), node: a, turn: turn + tries}
			}
			return response, err
		}
	}
	return nil, err
}

// late reports whether a request has run out of time: the node may hang, and the next request goes to another one.
func late(ctx context.Context) bool { return errors.Is(ctx.Err(), context.DeadlineExceeded) }

// awaitedBody is an answer of which a part may never come.
type awaitedBody struct {
	io.ReadCloser
	ctx  context.Context //nolint:containedctx // that of the request
	node *anyNode
	turn int64
}

// Read implements io.Reader.
func (b *awaitedBody) Read(p []byte) (n int, err error) {
	if n, err = b.ReadCloser.Read(p); err != nil && late(b.ctx) {
		b.node.turn.CompareAndSwap(b.turn, b.turn+1)
	}
	return n, err //nolint:wrapcheck // it is the body's
}

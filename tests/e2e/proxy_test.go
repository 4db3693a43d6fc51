package e2e

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// proxy is a reverse proxy between a client and a node. It imitates nginx or a cloud load balancer.
type proxy struct {
	// If the field "keeps" is set, the proxy buffers each whole request before forwarding it.
	keeps bool
	// front and back select the HTTP versions toward the client and toward the node.
	front, back func(*http.Protocols)
	streams     atomic.Int32 // the number of pipeline streams seen
}

func http1(p *http.Protocols) { p.SetHTTP1(true) }
func http2(p *http.Protocols) { p.SetUnencryptedHTTP2(true) }
func both(p *http.Protocols)  { http1(p); http2(p) }

func (p *proxy) start(t *testing.T, node string) string {
	t.Helper()
	to, err := url.Parse(node)
	require.NoError(t, err)
	back := new(http.Protocols)
	p.back(back)
	transport := &http.Transport{Protocols: back}
	t.Cleanup(transport.CloseIdleConnections)
	pass := &httputil.ReverseProxy{
		Transport:     transport,
		FlushInterval: -1,
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(to) },
		ErrorHandler:  func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/Pipeline") {
			p.streams.Add(1)
		}
		if p.keeps {
			body, err := io.ReadAll(r.Body)
			if err != nil {
				return // the client has gone
			}
			r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		}
		pass.ServeHTTP(w, r)
	}))
	s.Config.Protocols = new(http.Protocols)
	p.front(s.Config.Protocols)
	s.Start()
	t.Cleanup(s.Close)
	return s.URL
}

// The client detects proxies that do not support bidirectional streams, and uses a fallback.
func TestTheClientWorksThroughProxies(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	for name, p := range map[string]*proxy{
		"keeps requests back, HTTP/1.1 to the node":     {keeps: true, front: both, back: http1},
		"passes requests on, HTTP/1.1 to the node":      {front: both, back: http1},
		"keeps requests back, HTTP/2 to the node":       {keeps: true, front: both, back: http2},
		"keeps requests back, speaks HTTP/1.1 alone":    {keeps: true, front: http1, back: http1},
		"passes requests on, HTTP/1.1 to the client":    {front: http1, back: http2},
		"passes requests on, and speaks HTTP/2 to both": {front: both, back: http2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client, err := flotilla.New(flotilla.Config{URL: p.start(t, node.Info.APIURL), APIKey: node.Info.APIKey, AttemptsMax: 1})
			require.NoError(t, err)
			t.Cleanup(func() { _ = client.Close() })
			ns := client.Namespace("default")
			key := strings.ReplaceAll(name, " ", "-") + "/"

			// Leases.Hold is the client's first call, so it must work before the client has detected whether the proxy supports streams.
			lease, err := ns.Leases.Hold(t.Context(), 30*time.Second, nil)
			require.NoError(t, err)
			put, err := ns.KV.Put(t.Context(), key+"owner", []byte("1"), &flotilla.PutOptions{Lease: lease.ID()})
			require.NoError(t, err)
			got, err := ns.KV.Get(t.Context(), key+"owner", nil)
			require.NoError(t, err)
			require.Equal(t, "1", string(got.Value))
			txn, err := ns.KV.Txn(t.Context(), flotilla.Txn{
				If:   []flotilla.Condition{flotilla.IfModRevision(key+"owner", flotilla.Equal, put.Revision)},
				Then: []flotilla.Op{flotilla.OpPut(key+"count", []byte("1"), nil)},
			})
			require.NoError(t, err)
			require.True(t, txn.Succeeded)

			next := uint64(1)
			for event, err := range ns.KV.Watch(t.Context(), flotilla.OneKey(key+"count"), &flotilla.WatchOptions{From: put.Revision}) {
				require.NoError(t, err)
				require.Equal(t, next, event.KV.Version, "each change once")
				if next++; next > 5 {
					break
				}
				_, err = ns.KV.Put(t.Context(), key+"count", nil, nil)
				require.NoError(t, err)
			}
			require.Less(t, p.streams.Load(), int32(8), "the client must not try a new stream for every call")

			for left, renewed := lease.TTL(), false; !renewed; {
				info, err := ns.Leases.Get(t.Context(), lease.ID(), nil)
				require.NoError(t, err)
				renewed, left = info.RemainingTTL > left, info.RemainingTTL
				<-time.After(100 * time.Millisecond) // the polling interval
			}
			require.NoError(t, lease.Err())
			require.NoError(t, lease.Revoke(t.Context()))
		})
	}
}

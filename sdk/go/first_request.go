package flotilla

import (
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// firstRequestMax is how long other requests wait for the connection of the first.
	firstRequestMax = time.Second
	// pooledAfter allows for net/http starting the first request before it adds the connection to its pool.
	pooledAfter = 5 * time.Millisecond
)

// A firstRequest lets a client's first requests to a server share one connection. Until net/http has an HTTP/2 connection, it opens
// another for each request, and all of them count toward connections_max.
type firstRequest struct {
	begun atomic.Bool
	// sent is closed once the first request has a connection, has failed, or has taken too long.
	sent chan struct{}
}

func (f *firstRequest) do(client *http.Client, req *http.Request) (*http.Response, error) {
	if f.begun.Load() || f.begun.Swap(true) {
		select {
		case <-f.sent:
		case <-req.Context().Done():
		}
		return client.Do(req)
	}
	release := sync.OnceFunc(func() { close(f.sent) })
	defer release()
	timer := time.AfterFunc(firstRequestMax, release)
	defer timer.Stop()
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { timer.Reset(pooledAfter) }}
	return client.Do(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
}

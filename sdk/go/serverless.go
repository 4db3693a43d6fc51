package flotilla

import (
	"net/http"
	"sync/atomic"
	"time"
)

// serverlessIdleMax is the longest pause after which connections are reused. A gateway may drop them silently while
// the process is frozen.
const serverlessIdleMax = 10 * time.Second

// serverlessClient is the HTTP client for Config.Serverless. It uses HTTP/1.1, which needs no pings, and expires
// connections at the next call instead of with a timer.
type serverlessClient struct {
	*http.Client
	// usedAt is in Unix nanoseconds, because the monotonic clock may stop while the process is frozen.
	usedAt atomic.Int64
}

func newServerlessClient(cfg Config) *serverlessClient {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	secure := cfg.TLS.Clone()
	if secure != nil {
		secure.NextProtos = nil
	}
	return &serverlessClient{Client: &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: cfg.DialContext, Protocols: protocols,
			TLSClientConfig: secure, TLSHandshakeTimeout: 10 * time.Second, MaxIdleConnsPerHost: callsMax,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Do implements connect.HTTPClient.
func (c *serverlessClient) Do(req *http.Request) (*http.Response, error) {
	if now := time.Now().UnixNano(); now-c.usedAt.Swap(now) > int64(serverlessIdleMax) {
		c.CloseIdleConnections()
	}
	response, err := c.Client.Do(req)
	if err != nil {
		c.CloseIdleConnections() // the others may be dead too
	}
	return response, err
}

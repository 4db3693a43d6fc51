package flotilla_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestServerlessClientOpensNoStream(t *testing.T) {
	t.Parallel()
	ctx, name := t.Context(), wholeNamespace("serverless").Name
	node, err := url.Parse(exampleNode.URL)
	require.NoError(t, err)
	forward := httputil.NewSingleHostReverseProxy(node)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 1 || r.ContentLength < 0 {
			t.Errorf("%s is not a plain HTTP/1.1 request", r.URL)
		}
		forward.ServeHTTP(w, r)
	}))
	client, err := flotilla.New(flotilla.Config{URL: proxy.URL, APIKey: exampleNode.APIKey, Serverless: true, Timeout: time.Minute})
	require.NoError(t, err)
	defer client.Close()
	defer proxy.Close() // waits for open requests
	ns := client.Namespace(name)
	lock, err := ns.Locks.Acquire(ctx, "l", nil)
	require.NoError(t, err)
	_, err = ns.KV.Put(ctx, "k", nil, nil)
	require.NoError(t, err)
	_, err = ns.Queue("q").Send(ctx, nil, nil)
	require.NoError(t, err)
	require.NoError(t, lock.Release(ctx))
}

func TestServerlessClientSendsNoBackgroundProbesDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int64
		dial := func(context.Context, string, string) (net.Conn, error) {
			dials.Add(1)
			return nil, &net.OpError{Op: "dial", Err: errors.New("down")}
		}
		client, err := flotilla.New(flotilla.Config{URL: "http://node.test", APIKey: "key", Serverless: true, DialContext: dial})
		require.NoError(t, err)
		defer client.Close()
		_, err = client.Namespace("n").KV.Get(t.Context(), "k", nil)
		require.Error(t, err)
		require.False(t, client.State().Connected)
		synctest.Wait()
		require.Positive(t, dials.Swap(0))
		<-time.After(time.Hour)
		require.Zero(t, dials.Load())
	})
}

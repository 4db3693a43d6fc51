package e2e

import (
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// A closingConn reports when it is closed.
type closingConn struct {
	net.Conn
	closed func()
}

func (c closingConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

func TestClientsSpreadInTheirRegionAndLeaveFullNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		c := process.NewCluster(t, 1, "--data-shards", "1", "--region", "east")
		c.Add(t, "--roles", "gateway", "--region", "west")
		c.Add(t, "--roles", "gateway", "--region", "east")
		urls := c.APIURLs(0)
		open := map[string]*atomic.Int64{urls[0]: {}, urls[1]: {}, urls[2]: {}}
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := process.Dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			count := open["http://"+address]
			count.Add(1)
			return closingConn{conn, sync.OnceFunc(func() { count.Add(-1) })}, nil
		}
		register := func(key string) error {
			client, err := flotilla.New(flotilla.Config{URLs: urls, APIKey: key, DialContext: dial})
			require.NoError(t, err)
			t.Cleanup(func() { _ = client.Close() })
			_, err = client.Namespace("default").Registry.Register(t.Context(), flotilla.Instance{Service: "orders", Address: "10.0.0.7"}, nil)
			return err
		}

		const clients = 32
		for range clients {
			require.NoError(t, register(c.Info.APIKey))
		}
		require.Eventually(t, func() bool {
			first, west, other := open[urls[0]].Load(), open[urls[1]].Load(), open[urls[2]].Load()
			return first > 0 && other > 0 && first+other == clients && west == 0
		}, 20*time.Second, 100*time.Millisecond, "each client keeps one connection, in the first URL's region")

		_, limited, err := c.Client(t, 0).CreateAPIKey(t.Context(), flotilla.APIKeySpec{Limits: flotilla.APIKeyLimits{ConnectionsMax: 1}})
		require.NoError(t, err)
		for range urls {
			require.NoError(t, register(limited))
		}
		require.ErrorIs(t, register(limited), flotilla.ErrQuotaExceeded)
	})
}

func TestClientsDoNotSpreadToANodeThatIsCutOff(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		c := process.NewCluster(t, 1, "--data-shards", "1")
		c.Add(t, "--roles", "gateway")
		gateway := flotillav1connect.NewKVServiceClient(&http.Client{Transport: &http.Transport{DialContext: process.Dial, DisableKeepAlives: true}},
			c.APIURLs(1)[0], connect.WithInterceptors(process.Bearer(c.Info.APIKey)))
		offersItself := func(want bool) func() bool {
			return func() bool {
				response, err := gateway.Batch(t.Context(), &flotillav1.BatchRequest{})
				return err == nil && (response.GetLocation() != nil) == want
			}
		}
		require.Eventually(t, offersItself(true), time.Minute, time.Second)
		c.Nodes[0].Kill(t)
		require.Eventually(t, offersItself(false), time.Minute, time.Second)
		c.Nodes[0].Start(t)
		require.Eventually(t, offersItself(true), time.Minute, time.Second)
	})
}

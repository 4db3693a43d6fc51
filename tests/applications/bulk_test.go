//go:build linux

package applications

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// bulkPrefix is the key prefix of the bulk load. It sorts after the applications' keys, so the test can watch all of those keys
	// without receiving the bulk load's events.
	bulkPrefix   = "~bulk/"
	bulkWatchers = 400
	bulkListers  = 30
	bulkKeys     = 5
	bulkBytes    = 1 << 20
)

// A bulkLoad runs watches, lists and writes in the applications' namespace. Its traffic far exceeds the tenant's limit of 16 MiB per
// second, but stays well below the limit on requests per second.
type bulkLoad struct {
	workers
	events, lists, writes, throttled atomic.Int64
}

func startBulkLoad(t *testing.T, c *cluster) *bulkLoad {
	t.Helper()
	b := &bulkLoad{}
	value := strings.Repeat("x", bulkBytes)
	for i := range bulkKeys {
		c.put(t, fmt.Sprint(bulkPrefix, "listed/", i), value)
	}
	b.startWatchers(t, c)
	c.put(t, bulkPrefix+"watched", value)
	b.startListers(t, c)
	b.startWriters(t, c, []byte(value))
	return b
}

func (b *bulkLoad) String() string {
	return fmt.Sprintf("%d events of 1 MiB, %d lists of %d MiB, %d writes of 1 MiB, %d writes throttled",
		b.events.Load(), b.lists.Load(), bulkKeys, b.writes.Load(), b.throttled.Load())
}

func (b *bulkLoad) startWatchers(t *testing.T, c *cluster) {
	t.Helper()
	conns := c.dial(t, c.Info.APIKey)
	var created atomic.Int64
	for i := range bulkWatchers {
		b.repeat(t, time.Second, func(ctx context.Context) {
			watch(ctx, conns[i%nodes], &pb.WatchCreateRequest{Key: []byte(bulkPrefix + "watched")}, func(response *pb.WatchResponse) {
				if response.GetCreated() && !response.GetCanceled() {
					created.Add(1)
				}
				b.events.Add(int64(len(response.GetEvents())))
			})
		})
	}
	require.Eventually(t, func() bool { return created.Load() >= bulkWatchers }, setupTimeout, pollInterval)
}

func (b *bulkLoad) startListers(t *testing.T, c *cluster) {
	t.Helper()
	conns := c.dial(t, c.Info.APIKey)
	request := &pb.RangeRequest{Key: []byte(bulkPrefix + "listed/"), RangeEnd: []byte(bulkPrefix + "listed0")}
	for i := range bulkListers {
		b.repeat(t, time.Second, func(ctx context.Context) {
			if _, err := pb.NewKVClient(conns[i%nodes]).Range(ctx, request, grpc.MaxCallRecvMsgSize(2*bulkKeys*bulkBytes)); err == nil {
				b.lists.Add(1)
			}
		})
	}
}

// startWriters starts one writer per node, and counts the writes that the byte rate limit rejects. It uses the native API, because etcd
// errors do not name the limit that was exceeded.
func (b *bulkLoad) startWriters(t *testing.T, c *cluster, value []byte) {
	t.Helper()
	for _, url := range c.APIURLs(0) {
		client, err := flotilla.New(flotilla.Config{URL: url, APIKey: c.Info.APIKey, TLS: c.TLS, AttemptsMax: 1})
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		b.repeat(t, time.Second, func(ctx context.Context) {
			var rejected *flotilla.Error
			switch _, err := client.Namespace("default").KV.Put(ctx, bulkPrefix+"written", value, nil); {
			case err == nil:
				b.writes.Add(1)
			case errors.As(err, &rejected) && rejected.Metadata["limit"] == "bytes_per_second":
				b.throttled.Add(1)
			}
		})
	}
}

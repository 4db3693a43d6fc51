package flotilla_test

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A regionNode reports its region, and returns its own index as the version of the allowed origins.
type regionNode struct {
	flotillav1connect.UnimplementedKVServiceHandler
	flotillav1connect.UnimplementedTenantServiceHandler
	flotillav1connect.UnimplementedWatchServiceHandler

	index             int
	region            *string
	full, cutOff      atomic.Bool
	requests, watches atomic.Int64
}

func (n *regionNode) Batch(context.Context, *flotillav1.BatchRequest) (*flotillav1.BatchResponse, error) {
	n.requests.Add(1)
	if n.region == nil || n.cutOff.Load() {
		return &flotillav1.BatchResponse{}, nil
	}
	return &flotillav1.BatchResponse{Location: &flotillav1.NodeLocation{Region: *n.region}}, nil
}

func (n *regionNode) ListOrigins(context.Context, *flotillav1.ListOriginsRequest) (*flotillav1.ListOriginsResponse, error) {
	if n.requests.Add(1); !n.full.Load() {
		return &flotillav1.ListOriginsResponse{Version: uint64(n.index)}, nil
	}
	err := connect.NewError(connect.CodeResourceExhausted, fmt.Errorf("node %d is full", n.index))
	detail, _ := connect.NewErrorDetail(&flotillav1.ErrorInfo{
		Reason: flotillav1.Reason_REASON_QUOTA_EXCEEDED, Metadata: map[string]string{"limit": "connections_max"},
	})
	err.AddDetail(detail)
	return nil, err
}

func (n *regionNode) WatchOne(ctx context.Context, _ *flotillav1.WatchOneRequest, stream *connect.ServerStream[flotillav1.WatchOneResponse]) error {
	n.watches.Add(1)
	defer n.watches.Add(-1)
	err := stream.Send(&flotillav1.WatchOneResponse{Watch: &flotillav1.WatchResponse{Created: true}})
	<-ctx.Done()
	return err
}

// inRegions returns a client of one node per region. servedBy makes a call, and returns the index of the node that served it.
func inRegions(t *testing.T, cfg flotilla.Config, regions ...*string) (client *flotilla.Client, all []*regionNode, servedBy func() int) {
	t.Helper()
	servers := nodes{}
	for i, region := range regions {
		n, mux, host := &regionNode{index: i, region: region}, http.NewServeMux(), fmt.Sprint("n", i)
		mux.Handle(flotillav1connect.NewKVServiceHandler(n))
		mux.Handle(flotillav1connect.NewTenantServiceHandler(n))
		mux.Handle(flotillav1connect.NewWatchServiceHandler(n))
		all, servers[host], cfg.URLs = append(all, n), &node{handler: mux}, append(cfg.URLs, "http://"+host)
	}
	cfg.APIKey, cfg.HTTPClient = "flk_test", servers
	client, err := flotilla.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return client, all, func() int {
		_, index, err := client.OriginsWithVersion(t.Context())
		require.NoError(t, err)
		return int(index)
	}
}

func TestClientsSpreadInTheFirstRegion(t *testing.T) {
	t.Parallel()
	east, west, none := new("east"), new("west"), new("")
	for name, c := range map[string]struct {
		cfg     flotilla.Config
		regions []*string
		want    map[int]bool
	}{
		"regions":      {flotilla.Config{}, []*string{east, west, east}, map[int]bool{0: true, 2: true}},
		"no regions":   {flotilla.Config{}, []*string{none, none, none}, map[int]bool{0: true, 1: true, 2: true}},
		"old servers":  {flotilla.Config{}, []*string{nil, nil}, map[int]bool{0: true}},
		"KeepURLOrder": {flotilla.Config{KeepURLOrder: true}, []*string{none, none}, map[int]bool{0: true}},
		"Serverless":   {flotilla.Config{Serverless: true}, []*string{none, none}, map[int]bool{0: true}},
	} {
		homes := make(map[int]bool)
		for range 60 {
			synctest.Test(t, func(t *testing.T) {
				_, all, servedBy := inRegions(t, c.cfg, c.regions...)
				require.Zero(t, servedBy(), name)
				synctest.Wait()
				require.Equal(t, [2]int64{1, 0}, [2]int64{all[0].requests.Load(), all[1].requests.Load()}, "a short-lived client makes no other request")
				<-time.After(2 * time.Second)
				homes[servedBy()] = true
			})
		}
		require.Equal(t, c.want, homes, name)
	}
}

func TestClientsSpreadOnceTheirNodeReportsItsRegionAgain(t *testing.T) {
	t.Parallel()
	homes := make(map[int]bool)
	for range 40 {
		synctest.Test(t, func(t *testing.T) {
			_, all, servedBy := inRegions(t, flotilla.Config{}, new(""), new(""))
			all[0].cutOff.Store(true)
			servedBy()
			<-time.After(time.Minute)
			all[0].cutOff.Store(false)
			require.Zero(t, servedBy())
			<-time.After(2 * time.Second)
			homes[servedBy()] = true
		})
	}
	require.Len(t, homes, 2)
}

func TestWatchMovesWithItsClient(t *testing.T) {
	t.Parallel()
	for range 30 {
		synctest.Test(t, func(t *testing.T) {
			client, all, servedBy := inRegions(t, flotilla.Config{}, new(""), new(""))
			opts := &flotilla.WatchOptions{Interrupted: func(err error) { t.Errorf("the move was reported as an error: %v", err) }}
			go func() {
				for _, err := range client.Namespace("default").KV.Watch(t.Context(), flotilla.Prefix(""), opts) {
					if t.Context().Err() == nil {
						t.Errorf("the watch has ended: %v", err)
					}
				}
			}()
			<-time.After(2 * time.Second)
			home := servedBy()
			require.Equal(t, [2]int64{1, 0}, [2]int64{all[home].watches.Load(), all[1-home].watches.Load()})
		})
	}
}

func TestFullNodesAreLeftForOtherRegionsLast(t *testing.T) {
	t.Parallel()
	for range 20 {
		synctest.Test(t, func(t *testing.T) {
			client, all, servedBy := inRegions(t, flotilla.Config{}, new("east"), new("west"), new("east"))
			servedBy()
			<-time.After(2 * time.Second)
			home := servedBy()
			all[home].full.Store(true)
			require.Equal(t, 2-home, servedBy())

			<-time.After(time.Minute)
			all[home].full.Store(false)
			all[2-home].full.Store(true)
			require.Equal(t, home, servedBy(), "a node of the region has recovered")
			all[home].full.Store(true)
			require.Equal(t, 1, servedBy())

			all[1].full.Store(true)
			began := time.Now()
			_, err := client.Origins(t.Context())
			require.ErrorIs(t, err, flotilla.ErrQuotaExceeded)
			require.Less(t, time.Since(began), time.Second, "retries cannot help if all nodes are full")
		})
	}
}

package watch

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/flotillakv/flotilla/ops/clients/verify/watches"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

// TestWatchesMatchTheHistoryAcrossRestarts runs writers, watchers and a compactor against a node that is repeatedly killed or stopped, and
// then checks every delivered event.
func TestWatchesMatchTheHistoryAcrossRestarts(t *testing.T) {
	t.Parallel()
	rounds, spread := 4, 400*time.Millisecond
	if process.Slow() {
		rounds, spread = 60, 2*time.Second
	}
	seed := process.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	etcdAddress := process.FreeAddress(t) // it must stay the same across restarts
	node := process.Dev(t, "--listen-etcd", etcdAddress)
	load := watches.New(watches.Config{
		KV:   func() *flotilla.KV { return node.Client(t).Namespace(node.Info.Namespace).KV },
		Seed: seed, Padding: 200 << 10, Pace: func(context.Context) {},
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- load.Run(ctx, stop) }()
	positions := make(chan error, 1)
	etcd := etcdWatcher(t, etcdAddress)
	token := node.Info.APIKey
	var checked atomic.Int64
	go func() {
		positions <- checkPositions(metadata.AppendToOutgoingContext(ctx, "token", token), etcd, seed, &checked)
	}()
	for round := range rounds {
		moment(random, 300*time.Millisecond, 300*time.Millisecond+spread)
		if round%3 == 2 {
			node.Stop(t)
		} else {
			node.Kill(t)
		}
		node.Start(t, "--listen-etcd", etcdAddress)
	}
	moment(random, 300*time.Millisecond, 300*time.Millisecond+spread)
	require.Eventually(t, func() bool { return load.Count() >= watches.Needed }, time.Minute, 20*time.Millisecond, "there is too little to check")
	require.Eventually(t, func() bool { return checked.Load() >= positionsMin || len(positions) > 0 }, time.Minute, 20*time.Millisecond,
		"the etcd watches received too few events")
	close(stop)
	defer time.AfterFunc(time.Minute, cancel).Stop()
	require.NoError(t, <-ended)
	t.Log(load)
	require.NoError(t, load.Check())
	cancel()
	require.NoError(t, <-positions)
}

func etcdWatcher(t *testing.T, address string) pb.WatchClient {
	t.Helper()
	const redial = 50 * time.Millisecond // gRPC's default backoff exceeds the node's uptime between restarts
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: redial, Multiplier: 1, MaxDelay: redial}, MinConnectTimeout: time.Minute}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return pb.NewWatchClient(conn)
}

// positionsMin is the minimum number of non-empty watch responses that checkPositions must check.
const positionsMin = 20

// checkPositions runs etcd watches with random options until ctx is done. It checks that events are newer than the revision in the
// previous response's header. Otherwise a client that resumes from that revision would miss them. It increments the `checked` counter for
// each response that has events.
func checkPositions(ctx context.Context, client pb.WatchClient, seed uint64, checked *atomic.Int64) error {
	random := rand.New(rand.NewPCG(seed, 1))
	for position := int64(0); ctx.Err() == nil; moment(random, 0, 100*time.Millisecond) {
		watching, cancel := context.WithCancel(ctx)
		stream, err := client.Watch(watching)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
				RangeEnd: []byte{0}, StartRevision: position, Fragment: random.IntN(2) == 0, PrevKv: random.IntN(2) == 0,
			}}})
		}
		for left := 2 + random.IntN(20); err == nil && left > 0; left-- {
			var response *pb.WatchResponse
			response, err = stream.Recv()
			if events := response.GetEvents(); len(events) > 0 && events[0].GetKv().GetModRevision() <= position {
				cancel()
				return fmt.Errorf("an event of revision %d follows a header with revision %d", events[0].GetKv().GetModRevision(), position)
			}
			if len(response.GetEvents()) > 0 {
				checked.Add(1)
			}
			if position = response.GetHeader().GetRevision(); response.GetCanceled() {
				break
			}
		}
		cancel()
	}
	return nil
}

// The moment function sleeps for a random duration within the given range, so that restarts and new watches happen at arbitrary points.
func moment(random *rand.Rand, from, to time.Duration) {
	<-time.After(from + time.Duration(random.Int64N(int64(to-from))))
}

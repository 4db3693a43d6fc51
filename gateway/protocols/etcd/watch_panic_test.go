package etcd

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
)

// panicking is a stream that panics on every receive.
type panicking struct{ watchServerStream }

func (panicking) Recv() (*pb.WatchRequest, error) { panic("recv") }

// The receive and send loops must recover from panics themselves, because they run on their own goroutines, outside the recovery
// interceptor.
func TestWatchPanicClosesOnlyItsStream(t *testing.T) {
	t.Parallel()
	newStream := func() *watchStream {
		s := &Server{cfg: Config{StallMax: time.Minute}}
		w := &watchStream{
			Server: s, grpc: panicking{}, caller: &caller{}, sends: newSendMonitor(time.Minute),
			watches: route.NewExecutor(route.NewRouter(route.RouterConfig{}), nil, nil).NewWatches(t.Context(), watch.StreamConfig{}),
		}
		t.Cleanup(w.watches.Close)
		return w
	}
	require.ErrorContains(t, newStream().receive(t.Context()), "panic: recv")
	w := newStream()
	w.watches.Refuse(noWatch, &mvcc.CompactedError{})
	require.ErrorContains(t, w.send(t.Context()), "panic", "sending on the incomplete test stream panics")
}

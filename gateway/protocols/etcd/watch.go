package etcd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// watchServer serves etcdserverpb.Watch.
type watchServer struct {
	pb.UnimplementedWatchServer
	*Server
}

type watchServerStream = grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]

// watchStream is one stream of watches.
type watchStream struct {
	*Server
	grpc    watchServerStream
	caller  *caller
	watches *route.Watches
	encoder encoder
	sends   *sendMonitor
}

// errNoWatches ends a half-closed stream after its last watch.
var errNoWatches = errors.New("the stream has no watches")

// Watch implements Watch.
func (s *watchServer) Watch(stream watchServerStream) error {
	ctx := stream.Context()
	c := callerFrom(ctx)
	w := &watchStream{Server: s.Server, grpc: stream, caller: c, sends: newSendMonitor(s.cfg.StallMax)}
	w.watches = s.exec.NewWatches(ctx, watch.StreamConfig{
		ProgressInterval: s.cfg.ProgressInterval, FromZero: true,
		// Clients that did not request progress notifications may mistake them for events, so they get none.
		SilenceMax: s.cfg.SilenceMax,
		StillValid: s.resolver.auth.StillValid,
	})
	w.watches.AllowStale = !requiresLeader(ctx)
	w.watches.Contiguous = true // see fragmentOrder
	// Both goroutines exit with the stream. Do not wait for them: only returning unblocks a stuck send.
	received, sent := make(chan error, 1), make(chan error, 1)
	go func() { received <- w.receive(ctx) }()
	go func() {
		err := w.send(ctx)
		w.watches.Close() // frees the stream's slot before the client sees the end
		sent <- err
	}()
	for {
		select {
		case err := <-received:
			if errors.Is(err, io.EOF) {
				// The client closed its side, but still reads. etcd keeps such a stream even without watches. Here it
				// would count toward the tenant's limits, and jetcd leaves one behind for every watcher.
				w.watches.EndAfter(errNoWatches)
				continue
			}
			return watchEnd(err)
		case err := <-sent:
			if errors.Is(err, errNoWatches) {
				return nil
			}
			return watchEnd(err)
		case <-ctx.Done():
			return watchEnd(ctx.Err())
		case <-s.stopping:
			return shards.ErrStopping
		case <-w.sends.stalled.C:
			return w.sends.stall("the watch")
		}
	}
}

// watchEnd converts a client's cancellation to etcd's error for it.
func watchEnd(err error) error {
	if errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled {
		return rpctypes.ErrGRPCWatchCanceled
	}
	return err
}

// receive handles requests until the client closes its side. As in etcd, unknown requests are ignored.
func (w *watchStream) receive(ctx context.Context) (err error) {
	defer intercept.Recovered(&err)
	for {
		if err := w.watches.Room(ctx); err != nil {
			return err
		}
		r, err := w.grpc.Recv()
		if err != nil {
			return err
		}
		switch union := r.GetRequestUnion().(type) {
		case *pb.WatchRequest_CreateRequest:
			w.create(ctx, union.CreateRequest)
		case *pb.WatchRequest_CancelRequest:
			w.watches.Cancel(union.CancelRequest.GetWatchId())
		case *pb.WatchRequest_ProgressRequest:
			w.watches.Progress(0)
		}
	}
}

// These errors reject a watch, in addition to those in the error table. Their texts match etcd's.
var (
	errEmptyRange      = errors.New("mvcc: watcher range is empty")
	errDuplicateID     = errors.New("mvcc: duplicate watch ID provided on the WatchStream")
	errStartRevision   = rpctypes.ErrCompacted
	errWatchPermission = rpctypes.ErrGRPCPermissionDenied
)

func (w *watchStream) create(ctx context.Context, r *pb.WatchCreateRequest) {
	key, end := r.GetKey(), r.GetRangeEnd()
	if len(key) == 0 {
		key = []byte{0} // the smallest key
	}
	switch {
	case r.GetStartRevision() < 0:
		w.watches.Refuse(noWatch, errStartRevision)
		return
	case len(end) > 0 && !isFromKey(end) && bytes.Compare(key, end) >= 0:
		w.watches.Refuse(noWatch, errEmptyRange)
		return
	}
	request := &flotillav1.WatchCreate{
		Namespace: w.caller.namespace, WatchId: r.GetWatchId(), StartRevision: uint64(r.GetStartRevision()),
		PrevKv: r.GetPrevKv(), Fragment: r.GetFragment(), ProgressNotify: r.GetProgressNotify(),
	}
	for _, filter := range r.GetFilters() {
		switch filter {
		case pb.WatchCreateRequest_NOPUT:
			request.NoPut = true
		case pb.WatchCreateRequest_NODELETE:
			request.NoDelete = true
		}
	}
	if len(end) == 0 {
		request.Target = &flotillav1.WatchCreate_Key{Key: key}
	} else {
		request.Target = &flotillav1.WatchCreate_Range{Range: keyRange(key, end)}
	}
	ctx, _ = meter.WithCall(ctx)
	if err := w.admitWatch(ctx); err != nil {
		intercept.CountRejection(ctx, err)
		w.watches.Refuse(noWatch, err)
		return
	}
	w.watches.Create(ctx, request)
}

// watchWaitMax is how long a new watch waits for its tenant's rates.
const watchWaitMax = time.Minute

// admitWatch waits for the tenant's rates. etcd clients never retry a rejected watch, even one that they were resuming.
func (w *watchStream) admitWatch(ctx context.Context) error {
	principal, _ := tenancy.FromContext(ctx)
	_, err := w.exec.Meter().AdmitRequest(ctx, principal, meter.Request{Class: meter.Read, Count: 1, Connection: intercept.ConnectionOf(ctx)})
	if throttled, ok := errors.AsType[*tenancy.QuotaError](err); ok {
		return w.exec.Meter().Readmit(ctx, principal, throttled, watchWaitMax)
	}
	return err
}

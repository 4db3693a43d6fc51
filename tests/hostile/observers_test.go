package hostile

import (
	"context"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/anypb"

	v1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/process"
)

// openInterval is the pause between two attempts to open the watches or waits that are missing.
const openInterval = 500 * time.Millisecond

// watch keeps a stream with count watches open. They cover all keys, and half of them start at the oldest revision.
func (p *player) watch(ctx context.Context, count int) {
	client := flotillav1connect.NewWatchServiceClient(p.connection, p.url, connect.WithInterceptors(process.Bearer(p.tenant.key)))
	keys := &v1.KeyRange{Start: []byte(p.script.name), End: append([]byte("~"), p.key(0)[1:]...)}
	for again := true; again; again = sleep(ctx, openInterval) {
		stream, err := client.Watch(ctx)
		if err != nil {
			continue
		}
		receive := func() (ended int, err error) {
			if p.unread { // the requests keep coming, although the server cannot respond
				sleep(ctx, openInterval)
				return max(count, 1000), ctx.Err()
			}
			response, err := stream.Receive()
			if response.GetError() != nil {
				ended = 1
			}
			return ended, err
		}
		keepOpen(ctx, count, receive, func(id, missing int) (err error) {
			for ; missing > 0 && err == nil; id, missing = id+1, missing-1 {
				err = stream.Send(&v1.WatchRequest{Request: &v1.WatchRequest_Create{Create: &v1.WatchCreate{
					Namespace: p.namespace, WatchId: int64(id), Target: &v1.WatchCreate_Range{Range: keys},
					StartRevision: uint64(id % 2), PrevKv: true,
				}}})
			}
			return err
		})
		_, _ = stream.CloseRequest(), stream.CloseResponse()
	}
}

// await keeps a stream with count waits open. A wait that returns is replaced by one for the next change.
func (p *player) await(ctx context.Context, count int) {
	client := flotillav1connect.NewWaitServiceClient(p.connection, p.url, connect.WithInterceptors(process.Bearer(p.tenant.key)))
	for again := true; again; again = sleep(ctx, openInterval) {
		stream, err := client.Await(ctx)
		if err != nil {
			continue
		}
		var mu sync.Mutex // guards p.version
		receive := func() (int, error) {
			response, err := stream.Receive()
			if results := response.GetResults(); len(results) > 0 {
				message, _ := results[0].GetAnswer().UnmarshalNew()
				if r, ok := message.(interface{ GetVersion() uint64 }); ok {
					mu.Lock()
					p.version = r.GetVersion()
					mu.Unlock()
				}
			}
			return len(response.GetResults()), err
		}
		keepOpen(ctx, count, receive, func(id, missing int) (err error) {
			for missing > 0 && err == nil {
				batch := &v1.AwaitRequest{}
				mu.Lock()
				for ; missing > 0 && len(batch.GetWaits()) < 500; id, missing = id+1, missing-1 {
					request := p.script.wait(p)
					p.set(request, "namespace", p.namespace)
					packed, _ := anypb.New(request)
					batch.Waits = append(batch.Waits, &v1.Wait{Id: uint64(id), Request: packed})
				}
				mu.Unlock()
				err = stream.Send(batch)
			}
			return err
		})
		_, _ = stream.CloseRequest(), stream.CloseResponse()
	}
}

// keepOpen opens count watches or waits on a stream, and replaces those that receive reports as ended, until the stream fails.
func keepOpen(ctx context.Context, count int, receive func() (ended int, err error), open func(firstID, count int) error) {
	var mu sync.Mutex
	missing := count
	running, stop := context.WithCancel(ctx)
	var opening sync.WaitGroup
	defer opening.Wait()
	defer stop()
	opening.Go(func() {
		for id, again := 1, true; again; again = sleep(running, openInterval) {
			mu.Lock()
			n := missing
			missing = 0
			mu.Unlock()
			if open(id, n) != nil {
				return
			}
			id += n
		}
	})
	for {
		ended, err := receive()
		if err != nil {
			return
		}
		mu.Lock()
		missing += ended
		mu.Unlock()
	}
}

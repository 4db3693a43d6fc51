package worstcase

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// The cases in this file multiply the work after a commit with watches or waits, or spread it over many namespaces.

const (
	standardNamespacesMax = 1000
	standardWatchesMax    = 20_000
	// openedAtOnce watches or waits are opened in every openInterval, which stays within the standard plan's request rate.
	openedAtOnce = 500
	openInterval = 125 * time.Millisecond
)

// A connection is an HTTP/2 connection that adds an API key to each call, for the generated clients.
type connection struct {
	client http.Client
	key    string
	// body belongs to the latest response.
	body io.Reader
}

func (w *worstCaseRun) connect() *connection {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &connection{client: http.Client{Transport: &http.Transport{Protocols: protocols}}, key: w.busyKey}
}

// Do implements connect.HTTPClient.
func (c *connection) Do(request *http.Request) (*http.Response, error) {
	request.Header.Set("Authorization", "Bearer "+c.key)
	response, err := c.client.Do(request)
	if err == nil {
		c.body = response.Body
	}
	return response, err
}

// watchedDeletion deletes keys that every watch covers. The watches could not receive all of the events within the byte rate.
func watchedDeletion(ctx context.Context, w *worstCaseRun) error {
	const keys, streams = 60_000, 10
	if err := w.fillKeys(ctx, keys, 1, nil); err != nil {
		return err
	}
	ctx, closeStreams := context.WithCancel(ctx)
	defer closeStreams()
	w.Progress.Say("open %d watches", standardWatchesMax)
	for range streams {
		if err := w.openWatches(ctx, standardWatchesMax/streams); err != nil {
			return err
		}
	}
	return w.step(ctx, fmt.Sprintf("delete %d keys under %d watches", keys, standardWatchesMax), func() error {
		_, err := w.busy.KV.DeleteRange(ctx, jobKeys(0), nil)
		return errors.Join(err, harness.Wait(ctx, repeatFor))
	})
}

// openWatches opens a stream with watches of all job keys, and discards their events until ctx ends.
func (w *worstCaseRun) openWatches(ctx context.Context, count int) error {
	conn := w.connect()
	stream, err := flotillav1connect.NewWatchServiceClient(conn, w.apiURL).Watch(ctx)
	if err != nil {
		return err
	}
	for i := 1; i <= count; i++ {
		create := &flotillav1.WatchCreate{WatchId: int64(i), Target: &flotillav1.WatchCreate_Range{Range: &flotillav1.KeyRange{Prefix: []byte("jobs/")}}}
		if err := stream.Send(&flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Create{Create: create}}); err != nil {
			return err
		}
		if response, err := stream.Receive(); err != nil || !response.GetCreated() {
			return errors.Join(err, fmt.Errorf("watch %d was not created: %v", i, response.GetError()))
		}
		if i%openedAtOnce == 0 {
			if err := harness.Wait(ctx, openInterval); err != nil {
				return err
			}
		}
	}
	// Decoding the events would delay the quiet tenant's clients, which run in the same process.
	go func() { _, _ = io.Copy(io.Discard, conn.body) }()
	return nil
}

// awaitedService registers the instances of one lease, and opens waits for the next change of their service. With filtered, no two
// waits have the same response.
func awaitedService(instances, waits int, filtered bool) worstCase {
	return func(ctx context.Context, w *worstCaseRun) error {
		lease, err := w.busy.Leases.Grant(ctx, time.Hour, nil)
		if err != nil {
			return err
		}
		shard := func(i int) map[string]string {
			if !filtered {
				return nil
			}
			return map[string]string{"shard": fmt.Sprint(i)}
		}
		if err := w.fill(ctx, instances, 100, func(i int) flotilla.Op {
			return flotilla.OpRegister(flotilla.Instance{Service: "web", ID: fmt.Sprint(i), Address: "192.0.2.1", Port: 80, Metadata: shard(i)}, lease.ID)
		}); err != nil {
			return err
		}
		service, err := flotillav1connect.NewRegistryServiceClient(w.connect(), w.apiURL).
			ResolveService(ctx, &flotillav1.ResolveServiceRequest{Service: "web"})
		if err != nil {
			return err
		}
		ctx, closeStream := context.WithCancel(ctx)
		defer closeStream()
		results, err := w.openWaits(ctx, waits, func(i int) *flotillav1.ResolveServiceRequest {
			return &flotillav1.ResolveServiceRequest{Service: "web", KnownVersion: new(service.GetVersion()), Metadata: shard(i)}
		})
		if err != nil {
			return err
		}
		if filtered {
			return w.step(ctx, fmt.Sprintf("change one of %d instances under %d filtered waits", instances, waits), func() error {
				return errors.Join(w.busy.Registry.SetHealth(ctx, "web", "0", flotilla.HealthCritical, ""), <-results)
			})
		}
		return w.step(ctx, fmt.Sprintf("revoke a lease with %d instances under %d waits", instances, waits), func() error {
			_, err := w.busy.Leases.Revoke(ctx, lease.ID)
			return errors.Join(err, <-results)
		})
	}
}

// openWaits opens waits on one stream. The channel delivers nil once all have returned, or the stream's error.
func (w *worstCaseRun) openWaits(ctx context.Context, count int, request func(i int) *flotillav1.ResolveServiceRequest) (<-chan error, error) {
	stream, err := flotillav1connect.NewWaitServiceClient(w.connect(), w.apiURL).Await(ctx)
	if err != nil {
		return nil, err
	}
	results := make(chan error, 1)
	go func() {
		var err error
		rejected := 0
		for left := count; left > 0 && err == nil; {
			var response *flotillav1.AwaitResponse
			response, err = stream.Receive()
			for _, result := range response.GetResults() {
				if left--; result.GetError() != nil {
					rejected++
				}
			}
		}
		if rejected > 0 {
			w.note = fmt.Sprint(rejected, " waits were rejected")
		}
		results <- err
	}()
	w.Progress.Begin("prepare", count, "waits")
	defer w.Progress.End()
	for first := 0; first < count; first += openedAtOnce {
		batch := &flotillav1.AwaitRequest{}
		for i := first; i < min(count, first+openedAtOnce); i++ {
			packed, err := anypb.New(request(i))
			if err != nil {
				return nil, err
			}
			batch.Waits = append(batch.Waits, &flotillav1.Wait{Id: uint64(i + 1), Request: packed})
		}
		if err := errors.Join(stream.Send(batch), harness.Wait(ctx, openInterval)); err != nil {
			return nil, err
		}
		w.Progress.Add(len(batch.GetWaits()))
	}
	return results, harness.Wait(ctx, 2*time.Second) // the first evaluation of the waits is not part of the step
}

// allNamespaces creates as many namespaces as the plan allows.
func (w *worstCaseRun) allNamespaces(ctx context.Context) ([]*flotilla.Namespace, error) {
	all, names := []*flotilla.Namespace{w.busy}, []string{}
	for i := 1; i < standardNamespacesMax; i++ {
		names = append(names, harness.NamespaceName(i))
		all = append(all, w.busyClient.Namespace(harness.NamespaceName(i)))
	}
	for some := range slices.Chunk(names, 100) {
		if err := w.busyClient.CreateNamespaces(ctx, some...); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// dueInAllNamespaces gives each namespace 500 messages that are due within the same period.
func dueInAllNamespaces(period time.Duration) worstCase {
	return func(ctx context.Context, w *worstCaseRun) error {
		const each = 500
		all, err := w.allNamespaces(ctx)
		if err != nil {
			return err
		}
		due := time.Now().Add(time.Duration(w.Opts.Nodes) * 20 * time.Second)
		w.Progress.Begin("prepare", each*len(all), "messages")
		err = harness.InParallel(ctx, 4, len(all), func(ctx context.Context, n int) error {
			messages := make([]flotilla.NewMessage, each)
			for i := range messages {
				messages[i].At = due.Add(period * time.Duration(i*len(all)+n) / time.Duration(each*len(all)))
			}
			defer w.Progress.Add(each)
			_, err := all[n].Queue("q").SendAll(ctx, messages...)
			return err
		})
		w.Progress.End()
		if err != nil {
			return err
		}
		return w.whenDue(ctx, fmt.Sprintf("release %d messages in each of %d namespaces within %s", each, len(all), period), each, due)
	}
}

// storedResponses overflows the shard's table of request IDs from all namespaces, and then retries an earlier write of the quiet tenant.
func storedResponses(ctx context.Context, w *worstCaseRun) error {
	const writes = 540_000
	all, err := w.allNamespaces(ctx)
	if err != nil {
		return err
	}
	once := &flotilla.AddOptions{RequestID: "once"}
	if _, err := w.quiet.first.KV.Add(ctx, "counter", 1, once); err != nil {
		return err
	}
	return w.step(ctx, fmt.Sprintf("write %d times to %d namespaces", writes, len(all)), func() error {
		if err := harness.InParallel(ctx, 256, writes, func(ctx context.Context, i int) error {
			_, err := all[i%len(all)].KV.Put(ctx, "key", nil, nil)
			return err
		}); err != nil {
			return err
		}
		retried, err := w.quiet.first.KV.Add(ctx, "counter", 1, once)
		if err == nil && retried.Value != 1 {
			return errors.New("the quiet tenant's retry was applied twice")
		}
		return err
	})
}

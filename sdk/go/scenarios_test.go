package flotilla_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/sdk/go/flotillagrpc"
)

// Six common scenarios. The documentation quotes the bodies of these functions. Each
// returns its result.

type Limits struct{ OrdersMax int }

func configuration(ctx context.Context, ns *flotilla.Namespace) (string, error) {
	// The Value method returns the latest valid version of a JSON, YAML or TOML document.
	limits, err := flotilla.Watch[Limits](ctx, ns.Configs, "limits", nil)
	if err != nil {
		return "", err
	}
	defer limits.Close()
	return fmt.Sprintf("up to %d orders", limits.Value().OrdersMax), nil
}

func discovery(ctx context.Context, ns *flotilla.Namespace, port int) (string, error) {
	// The instance stays registered while this process runs. Clients find it by service name.
	instance, err := ns.Registry.Register(ctx, flotilla.Instance{Service: "orders", Address: "127.0.0.1", Port: port}, nil)
	if err != nil {
		return "", err
	}
	defer instance.Deregister(context.WithoutCancel(ctx))
	transport := ns.Registry.Transport(nil)
	defer transport.Close()
	response, err := (&http.Client{Transport: transport}).Get("http://orders/7")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func election(ctx context.Context, ns *flotilla.Namespace, schedule func(context.Context, *flotilla.Fence) error) error {
	// Only the leader runs this function. If it dies or is disconnected, another candidate takes over.
	return ns.Elections.Lead(ctx, "scheduler", []byte("host-7"), nil, func(ctx context.Context, l *flotilla.Leadership) error {
		return schedule(ctx, l.Fence())
	})
}

func scheduling(ctx context.Context, ns *flotilla.Namespace) (time.Time, error) {
	// A schedule enqueues at most one message per scheduled time, across failovers and daylight saving changes.
	return ns.Schedules.Put(ctx, flotilla.Schedule{Name: "nightly", Cron: "30 2 * * *", Zone: "Europe/Berlin", Queue: "reports", Body: []byte("all")})
}

func queue(ctx context.Context, ns *flotilla.Namespace, mail func(context.Context, []byte) error) error {
	// A message is redelivered until it is acknowledged.
	if _, err := ns.Queue("mails").Send(ctx, []byte("welcome"), nil); err != nil {
		return err
	}
	return ns.Queue("mails").Consume(ctx, func(ctx context.Context, m *flotilla.Message) error { return mail(ctx, m.Body) }, nil)
}

func lock(ctx context.Context, ns *flotilla.Namespace, report []byte) error {
	// A fenced write is rejected once the lock is lost, even if the holder has not noticed.
	lock, err := ns.Locks.Acquire(ctx, "reports", nil)
	if err != nil {
		return err
	}
	defer lock.Release(context.WithoutCancel(ctx))
	_, err = ns.KV.Put(ctx, "reports/today", report, &flotilla.PutOptions{Fence: lock.Fence()})
	return err
}

func TestScenarios(t *testing.T) {
	ns := wholeNamespace("scenarios")
	_, err := ns.Configs.Publish(t.Context(), "limits", []byte("OrdersMax: 10\r\n"), &flotilla.PublishOptions{ContentType: "yaml"})
	require.NoError(t, err)
	told, err := configuration(t.Context(), ns)
	require.NoError(t, err)
	require.Equal(t, "up to 10 orders", told)

	var listen net.ListenConfig
	listener, err := listen.Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Host, r.URL.Path) })}
	go func() { _ = server.Serve(listener) }()
	defer server.Close()
	address, _ := listener.Addr().(*net.TCPAddr)
	told, err = discovery(t.Context(), ns, address.Port)
	require.NoError(t, err)
	require.Equal(t, "orders/7", told)
	instances, err := ns.Registry.Resolve(t.Context(), "orders", nil)
	require.NoError(t, err)
	require.Empty(t, instances, "it has ended")

	errDone := errors.New("done")
	require.ErrorIs(t, election(t.Context(), ns, func(ctx context.Context, f *flotilla.Fence) error {
		_, err := ns.KV.Put(ctx, "plan", nil, &flotilla.PutOptions{Fence: f})
		return errors.Join(errDone, err)
	}), errDone)
	next, err := scheduling(t.Context(), ns)
	require.NoError(t, err)
	require.True(t, next.After(time.Now()))
	ctx, stop := context.WithCancel(t.Context())
	require.NoError(t, queue(ctx, ns, func(_ context.Context, body []byte) error {
		require.Equal(t, "welcome", string(body))
		stop()
		return nil
	}))
	require.NoError(t, lock(t.Context(), ns, []byte("all is well")))
	kv, err := ns.KV.Get(t.Context(), "reports/today", nil)
	require.NoError(t, err)
	require.Equal(t, "all is well", string(kv.Value))
}

// The pages in docs quote the following functions.

var errTooMany = errors.New("too many orders")

func limited(ctx context.Context, ns *flotilla.Namespace, dir string, orders int) error {
	type Limits struct {
		OrdersMax int `json:"orders_max"` // also applies to YAML and TOML
	}

	limits, err := flotilla.Watch(ctx, ns.Configs, "limits", &flotilla.WatchConfigOptions[Limits]{
		Check: func(l Limits) error { // invalid versions are ignored
			if l.OrdersMax < 1 {
				return errors.New("orders_max must be positive")
			}
			return nil
		},
		SaveIn: filepath.Join(dir, "limits.saved"),
	})
	if err != nil {
		return err
	}
	defer limits.Close()
	if orders > limits.Value().OrdersMax {
		return errTooMany
	}
	return nil
}

func publishedTogether(ctx context.Context, ns *flotilla.Namespace, prices, discounts []byte) error {
	_, err := ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{
		flotilla.OpPublish("prices", prices, nil), flotilla.OpPublish("discounts", discounts, nil),
	}})
	return err
}

func TestConfigurationAsInTheManual(t *testing.T) {
	t.Parallel()
	ns, dir := wholeNamespace("manual-config"), t.TempDir()
	_, err := ns.Configs.Publish(t.Context(), "limits", []byte("orders_max: 10"), &flotilla.PublishOptions{ContentType: "yaml"})
	require.NoError(t, err)
	require.NoError(t, limited(t.Context(), ns, dir, 10))
	require.ErrorIs(t, limited(t.Context(), ns, dir, 11), errTooMany)
	require.FileExists(t, filepath.Join(dir, "limits.saved"))
	_, err = ns.Configs.Publish(t.Context(), "limits", []byte("orders_max: 0"), &flotilla.PublishOptions{ContentType: "yaml"})
	require.NoError(t, err)
	require.NoError(t, limited(t.Context(), ns, t.TempDir(), 10), "it starts with the version before")
	require.ErrorIs(t, limited(t.Context(), ns, t.TempDir(), 11), errTooMany)

	require.NoError(t, publishedTogether(t.Context(), ns, []byte("{}"), []byte("{}")))
}

func takingStock(ctx context.Context, ns *flotilla.Namespace, oneLess func([]byte) []byte) error {
	for {
		read, err := ns.KV.Get(ctx, "stock/7", nil)
		if err != nil {
			return err
		}
		_, err = ns.KV.Put(ctx, "stock/7", oneLess(read.Value), &flotilla.PutOptions{IfRevision: read.ModRevision})
		if !errors.Is(err, flotilla.ErrRevisionMismatch) {
			return err
		} // another writer won, so retry
	}
}

func keepingUp(ctx context.Context, ns *flotilla.Namespace, set func(*flotilla.KeyValue)) error {
	all, err := ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{flotilla.OpRange(flotilla.Prefix("config/"), nil)}})
	if err != nil {
		return err
	}
	for _, kv := range all.Results[0].KVs {
		set(kv)
	}
	for event, err := range ns.KV.Watch(ctx, flotilla.Prefix("config/"), &flotilla.WatchOptions{From: all.Revision + 1}) {
		if err != nil {
			return err // on *CompactedError, read all keys again
		}
		set(event.KV) // event.Deleted marks a deletion
	}
	return nil
}

func leasing(ctx context.Context, ns *flotilla.Namespace, address string) error {
	lease, err := ns.Leases.Hold(ctx, 15*time.Second, nil) // renewed until revoked or the process exits
	if err != nil {
		return err
	}
	defer lease.Revoke(context.WithoutCancel(ctx))
	_, err = ns.KV.Put(ctx, "workers/7", []byte(address), &flotilla.PutOptions{Lease: lease.ID()})
	return err
}

func TestKeysAsInTheManual(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("manual-keys")
	_, err := ns.KV.Put(t.Context(), "stock/7", []byte("3"), nil)
	require.NoError(t, err)
	faster := true
	require.NoError(t, takingStock(t.Context(), ns, func(value []byte) []byte {
		if faster {
			faster = false
			_, err := ns.KV.Put(t.Context(), "stock/7", []byte("2"), nil)
			require.NoError(t, err)
		}
		return []byte{value[0] - 1}
	}))
	kv, err := ns.KV.Get(t.Context(), "stock/7", nil)
	require.NoError(t, err)
	require.Equal(t, "1", string(kv.Value))

	_, err = ns.KV.Put(t.Context(), "config/color", []byte("blue"), nil)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var values []string
	require.ErrorIs(t, keepingUp(ctx, ns, func(kv *flotilla.KeyValue) {
		values = append(values, string(kv.Value))
		if len(values) == 2 {
			stop()
			return
		}
		_, err := ns.KV.Put(t.Context(), "config/color", []byte("green"), nil)
		require.NoError(t, err)
	}), context.Canceled)
	require.Equal(t, []string{"blue", "green"}, values)

	require.NoError(t, leasing(t.Context(), ns, "10.0.0.7:80"))
	_, err = ns.KV.Get(t.Context(), "workers/7", nil)
	require.ErrorIs(t, err, flotilla.ErrKeyNotFound)
}

func locked(ctx context.Context, client *flotilla.Client, report []byte) error {
	ns := client.Namespace("default")
	lock, err := ns.Locks.Acquire(ctx, "reports", nil) // blocks until acquired or cancelled
	if err != nil {
		return err
	}
	defer lock.Release(context.WithoutCancel(ctx))
	ctx, cancel := lock.Context(ctx) // cancelled if the lock is lost
	defer cancel()

	_, err = ns.KV.Put(ctx, "reports/today", report, &flotilla.PutOptions{Fence: lock.Fence()})
	return err
}

func leading(ctx context.Context, ns *flotilla.Namespace, address string, schedule func(context.Context, *flotilla.Fence) error) error {
	err := ns.Elections.Lead(ctx, "scheduler", []byte(address), nil, func(ctx context.Context, l *flotilla.Leadership) error {
		return schedule(ctx, l.Fence()) // if leadership is lost, ctx is cancelled and Lead campaigns again
	})
	return err
}

func observing(ctx context.Context, ns *flotilla.Namespace, follow func(leader string)) error {
	for leader, err := range ns.Elections.Observe(ctx, "scheduler") { // yields the latest leader after each change
		if err != nil {
			return err
		}
		follow(string(leader.Value))
	}
	return nil
}

func TestLocksAsInTheManual(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("manual-locks")
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey})
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, locked(t.Context(), client, []byte("all is well")))

	errDone := errors.New("done")
	require.ErrorIs(t, leading(t.Context(), ns, "host-7", func(ctx context.Context, _ *flotilla.Fence) error {
		observed, stop := context.WithCancel(ctx)
		err := observing(observed, ns, func(leader string) {
			require.Equal(t, "host-7", leader)
			stop()
		})
		require.ErrorIs(t, err, context.Canceled)
		return errDone
	}), errDone)
}

func transacted(ctx context.Context, ns *flotilla.Namespace, lock *flotilla.Lock, received []*flotilla.Message) error {
	order := received[0]
	_, err := ns.KV.Txn(ctx, flotilla.Txn{Fence: lock.Fence(), Then: []flotilla.Op{
		flotilla.OpPut("orders/"+string(order.Body), []byte("shipped"), nil),
		flotilla.OpSend("mails", []byte("order 7 is on its way"), nil),
		flotilla.OpAck(order), // fails the transaction if the receipt is stale
	}})
	return err
}

func leftBehind(ctx context.Context, ns *flotilla.Namespace, work func(context.Context, *flotilla.Message) error) error {
	lease, err := ns.Leases.Hold(ctx, 15*time.Second, nil)
	if err != nil {
		return err
	}
	defer lease.Revoke(context.WithoutCancel(ctx)) // expires if this worker dies
	machine, err := ns.Locks.Acquire(ctx, "machine/7", &flotilla.AcquireOptions{Lease: lease})
	if err != nil {
		return err
	}
	jobs, err := ns.Queue("jobs").Receive(ctx, &flotilla.ReceiveOptions{Lease: lease.ID()})
	if err != nil {
		return err
	}
	left, err := ns.Queue("inspect").Send(ctx, []byte("machine/7"), &flotilla.SendOptions{AfterLease: lease.ID()})
	if err != nil {
		return err
	}
	if err := work(ctx, jobs[0]); err != nil {
		return err
	}
	_, err = ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{ // success: cancel the inspection
		flotilla.OpAck(jobs[0]), flotilla.OpReleaseLock(machine), flotilla.OpAckReceipts("inspect", left.Receipt),
	}})
	return err
}

func mailing(ctx context.Context, ns *flotilla.Namespace, mail func(context.Context, []byte) error) error {
	err := ns.Queue("mails").Consume(ctx, func(ctx context.Context, m *flotilla.Message) error {
		return mail(ctx, m.Body)
	}, &flotilla.ConsumeOptions{Concurrency: 20})
	return err
}

func TestQueuesAsInTheManual(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("manual-queues")
	_, err := ns.Queue("to-ship").Send(t.Context(), []byte("7"), nil)
	require.NoError(t, err)
	received, err := ns.Queue("to-ship").Receive(t.Context(), nil)
	require.NoError(t, err)
	shipping, err := ns.Locks.Acquire(t.Context(), "shipping", nil)
	require.NoError(t, err)
	require.NoError(t, transacted(t.Context(), ns, shipping, received))
	require.NoError(t, shipping.Release(t.Context()))
	ctx, stop := context.WithCancel(t.Context())
	require.NoError(t, mailing(ctx, ns, func(_ context.Context, body []byte) error {
		require.Equal(t, "order 7 is on its way", string(body))
		stop()
		return nil
	}))

	_, err = ns.Queue("jobs").Send(t.Context(), []byte("drill"), nil)
	require.NoError(t, err)
	errBroken := errors.New("broken")
	require.ErrorIs(t, leftBehind(t.Context(), ns, func(context.Context, *flotilla.Message) error { return errBroken }), errBroken)
	inspect, err := ns.Queue("inspect").Receive(t.Context(), nil)
	require.NoError(t, err)
	require.Equal(t, "machine/7", string(inspect[0].Body))
	require.NoError(t, inspect[0].Ack(t.Context()))
	require.NoError(t, leftBehind(t.Context(), ns, func(_ context.Context, job *flotilla.Message) error {
		require.Equal(t, "drill", string(job.Body), "the job is redelivered")
		return nil
	}))
	inspect, err = ns.Queue("inspect").TryReceive(t.Context(), nil)
	require.NoError(t, err)
	require.Empty(t, inspect)
}

func nightly(ctx context.Context, ns *flotilla.Namespace) (time.Time, error) {
	next, err := ns.Schedules.Put(ctx, flotilla.Schedule{
		Name: "nightly", Cron: "30 2 * * *", Zone: "Europe/Berlin", Queue: "reports", Body: []byte("all"),
	})
	return next, err
}

func TestSchedulesAsInTheManual(t *testing.T) {
	t.Parallel()
	next, err := nightly(t.Context(), wholeNamespace("manual-schedules"))
	require.NoError(t, err)
	require.True(t, next.After(time.Now()))
}

func triggered(ctx context.Context, ns *flotilla.Namespace) error {
	_, err := ns.Triggers.Set(ctx, "index", flotilla.TriggerSettings{Prefix: "users/", Queue: "reindex"}, nil)
	return err
}

func TestTriggersAsInTheManual(t *testing.T) {
	t.Parallel()
	require.NoError(t, triggered(t.Context(), wholeNamespace("manual-triggers")))
}

func registered(ctx context.Context, ns *flotilla.Namespace, address string) error {
	instance, err := ns.Registry.Register(ctx, flotilla.Instance{Service: "orders", Address: address, Port: 8080, Zone: "eu"}, nil)
	if err != nil {
		return err
	}
	defer instance.Deregister(context.WithoutCancel(ctx))
	err = instance.SetHealth(ctx, flotilla.HealthWarning, "the disk is nearly full")
	return err
}

func calledOverHTTP(ns *flotilla.Namespace) (*http.Response, error) {
	transport := ns.Registry.Transport(&flotilla.TransportOptions{Zone: "eu"})
	defer transport.Close()
	client := &http.Client{Transport: transport}
	response, err := client.Get("http://orders/v1/orders/7")
	return response, err
}

func calledOverGRPC(ns *flotilla.Namespace) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("flotilla:///orders", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithResolvers(flotillagrpc.Resolver(ns.Registry, &flotillagrpc.Options{Zone: "eu"})))
	return conn, err
}

func TestServicesAsInTheManual(t *testing.T) {
	t.Parallel()
	require.NoError(t, registered(t.Context(), wholeNamespace("manual-services"), "10.0.0.7"))

	// serve starts a server and registers it as the service "orders".
	serve := func(ns *flotilla.Namespace, serve func(net.Listener) error) {
		var listen net.ListenConfig
		listener, err := listen.Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		go func() { _ = serve(listener) }()
		address, _ := listener.Addr().(*net.TCPAddr)
		_, err = ns.Registry.Register(t.Context(), flotilla.Instance{Service: "orders", Address: "127.0.0.1", Port: address.Port, Zone: "eu"}, nil)
		require.NoError(t, err)
	}
	overHTTP, overGRPC := wholeNamespace("manual-http"), wholeNamespace("manual-grpc")
	web := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Path", r.URL.Path) })}
	defer web.Close()
	serve(overHTTP, web.Serve)
	response, err := calledOverHTTP(overHTTP)
	require.NoError(t, err)
	defer response.Body.Close()
	require.Equal(t, "/v1/orders/7", response.Header.Get("Path"))

	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	defer server.Stop()
	serve(overGRPC, server.Serve)
	conn, err := calledOverGRPC(overGRPC)
	require.NoError(t, err)
	defer conn.Close()
	_, err = healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true))
	require.NoError(t, err)
}

func observed(url, key string) (*flotilla.Client, error) {
	client, err := flotilla.New(flotilla.Config{URL: url, APIKey: key, OnStateChange: func(s flotilla.State) {
		log.Println("connected:", s.Connected, s.Err)
	}})
	return client, err
}

func ready(w http.ResponseWriter, client *flotilla.Client) {
	if state := client.State(); !state.Connected { // disconnected for at least a second
		http.Error(w, fmt.Sprintf("since %v: %v", state.Since, state.Err), http.StatusServiceUnavailable)
	}
}

// TestReadinessAsInTheManual uses a client whose server is unreachable.
func TestReadinessAsInTheManual(t *testing.T) {
	t.Parallel()
	client, err := observed("http://127.0.0.1:1", "flk_test")
	require.NoError(t, err)
	defer client.Close()
	answer := func() int {
		w := httptest.NewRecorder()
		ready(w, client)
		return w.Code
	}
	require.Equal(t, http.StatusOK, answer(), "it has not called yet")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	failed := make(chan error, 1)
	go func() {
		_, err := client.Namespace("default").KV.Get(ctx, "k", nil)
		failed <- err
	}()
	require.Eventually(t, func() bool { return answer() == http.StatusServiceUnavailable }, time.Minute, time.Millisecond)
	cancel()
	require.Error(t, <-failed)
	require.Equal(t, http.StatusServiceUnavailable, answer())
}

// Resize is a job kind.
type Resize struct{ Image string }

func (Resize) Kind() string { return "resize" }

// Thumbnail is the result of Resize.
type Thumbnail struct{ URL string }

func thumbnail(ctx context.Context, images *flotilla.Queue) (Thumbnail, error) {
	var jobs flotilla.Jobs
	flotilla.HandleJobResult(&jobs, func(_ context.Context, job *flotilla.Job[Resize]) (Thumbnail, error) {
		return Thumbnail{URL: "/small/" + job.Args.Image}, nil
	})
	go images.Consume(ctx, jobs.Handle, nil) // usually in another process

	sent, err := images.SendJob(ctx, Resize{Image: "cat.png"}, nil)
	if err != nil {
		return Thumbnail{}, err
	}
	return flotilla.JobResult[Thumbnail](ctx, images, sent)
}

func TestAJobReturnsATypedResult(t *testing.T) {
	t.Parallel()
	images := wholeNamespace("thumbnails").Queue("images")
	require.NoError(t, images.Set(t.Context(), flotilla.QueueSettings{JobRetention: time.Hour}))
	result, err := thumbnail(t.Context(), images)
	require.NoError(t, err)
	require.Equal(t, "/small/cat.png", result.URL)
}

func resizing(ctx context.Context, ns *flotilla.Namespace, shrink func(context.Context, string) ([]byte, error)) error {
	var jobs flotilla.Jobs // Resize is a struct whose Kind method returns "resize"
	flotilla.HandleJob(&jobs, func(ctx context.Context, job *flotilla.Job[Resize]) error {
		small, err := shrink(ctx, job.Args.Image)
		if err != nil {
			return err // the job is retried
		}
		_, err = ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{ // writes the key exactly once
			flotilla.OpPut("small/"+job.Args.Image, small, nil), flotilla.OpAck(job.Message),
		}})
		return err
	})
	err := ns.Queue("images").Consume(ctx, jobs.Handle, nil)
	return err
}

func resized(ctx context.Context, ns *flotilla.Namespace) ([]byte, error) {
	results, err := ns.KV.Live(ctx, "small/ada.png", nil)
	if err != nil {
		return nil, err
	}
	defer results.Close()
	if _, err := ns.Queue("images").SendJob(ctx, Resize{Image: "ada.png"}, nil); err != nil {
		return nil, err
	}
	for {
		changed := results.Changed()
		if result := results.Get("small/ada.png"); result != nil {
			return result.Value, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func TestJobsAsInTheManual(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("manual-jobs")
	ctx, stop := context.WithCancel(t.Context())
	consumed := make(chan error, 1)
	go func() {
		consumed <- resizing(ctx, ns, func(_ context.Context, image string) ([]byte, error) { return []byte("small " + image), nil })
	}()
	result, err := resized(t.Context(), ns)
	require.NoError(t, err)
	require.Equal(t, "small ada.png", string(result))
	stop()
	require.NoError(t, <-consumed)
	info, err := ns.Queue("images").Info(t.Context())
	require.NoError(t, err)
	require.Zero(t, info.Ready+info.InFlight)
}

func indexing(ctx context.Context, ns *flotilla.Namespace, next func(context.Context, int) ([]byte, error)) error {
	err := ns.WorkGroups.Run(ctx, "indexers", &flotilla.WorkOptions{Partitions: 32}, func(ctx context.Context, p *flotilla.Partition) error {
		for ctx.Err() == nil {
			batch, err := next(ctx, p.Number)
			if err != nil {
				return err
			}
			if _, err := ns.KV.Put(ctx, fmt.Sprint("done/", p.Number), batch, &flotilla.PutOptions{Fence: p.Fence()}); err != nil {
				return err
			}
		}
		return nil
	})
	return err
}

func TestWorkGroupsAsInTheManual(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("manual-workgroups")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var begun sync.Map
	require.NoError(t, indexing(ctx, ns, func(ctx context.Context, partition int) ([]byte, error) {
		if _, again := begun.LoadOrStore(partition, true); again {
			stop()
			return nil, ctx.Err()
		}
		return []byte("a batch"), nil
	}))
	written, err := ns.KV.Count(t.Context(), flotilla.Prefix("done/"), nil)
	require.NoError(t, err)
	require.NotZero(t, written)
}

// TestManualSnippetsMatchTestedCode checks that every Go snippet in the README and docs appears in a function above, or in the recipes of
// tests/docs. Whole programs are exempt, because tests/docs runs them.
func TestManualSnippetsMatchTestedCode(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("scenarios_test.go")
	require.NoError(t, err)
	recipes, err := os.ReadFile("../../tests/docs/recipes_test.go")
	require.NoError(t, err)
	source = append(source, recipes...)
	pages, err := filepath.Glob("../../docs/*/*.md")
	require.NoError(t, err)
	for _, path := range append(pages, "../../README.md") {
		page, err := os.ReadFile(path)
		require.NoError(t, err)
		for _, snippet := range regexp.MustCompile("(?s)```go\n(.*?)\n```").FindAllSubmatch(page, -1) {
			if bytes.HasPrefix(snippet[1], []byte("// main.go\n")) {
				continue
			}
			indented := regexp.MustCompile("(?m)^(.)").ReplaceAllString(string(snippet[1]), "\t$1")
			if !bytes.Contains(source, []byte("\n"+indented+"\n")) && !bytes.Contains(recipes, snippet[1]) {
				t.Errorf("%s shows Go that no test runs, put it into a function of this file:\n%s", path, snippet[1])
			}
		}
	}
}

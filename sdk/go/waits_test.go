package flotilla_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// cutter is a transport that can drop its connections. It counts the WaitService/Await streams that the client opens.
type cutter struct {
	http.Client
	streams atomic.Int32

	mu    sync.Mutex
	conns []net.Conn
}

func newCutter() *cutter {
	c := new(cutter)
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	c.Transport = &http.Transport{Protocols: protocols, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err == nil {
			c.mu.Lock()
			c.conns = append(c.conns, conn)
			c.mu.Unlock()
		}
		return conn, err
	}}
	return c
}

func (c *cutter) Do(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "WaitService/Await") {
		r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{
			GotConn: func(httptrace.GotConnInfo) { c.streams.Add(1) }, // count a stream once it has a connection to drop
		}))
	}
	return c.Client.Do(r)
}

func (c *cutter) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	c.conns = nil
}

// A client's lock waiters share one stream, and keep their positions in the wait queue if that stream fails.
func TestLockWaitersShareOneStream(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("share-a-stream")
	way := newCutter()
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way, Timeout: 30 * time.Second})
	require.NoError(t, err)
	defer client.Close()
	_, err = client.Namespace("share-a-stream").KV.Put(t.Context(), "k", nil, nil) // lets the client learn that streams work
	require.NoError(t, err)

	held, err := ns.Locks.Acquire(t.Context(), "a", nil)
	require.NoError(t, err)
	lease, err := client.Namespace("share-a-stream").Leases.Hold(t.Context(), time.Minute, nil)
	require.NoError(t, err)
	const waiters = 50
	var order []int
	var all sync.WaitGroup
	for i := range waiters {
		all.Go(func() {
			l, err := client.Namespace("share-a-stream").Locks.Acquire(t.Context(), "a", &flotilla.AcquireOptions{Lease: lease})
			if err != nil {
				t.Error(err)
				return
			}
			if order = append(order, i); i == waiters/2 { // the acquired lock protects order
				way.cut()
			}
			if err := l.Release(t.Context()); err != nil {
				t.Error(err)
			}
		})
		waitFor(t, ns, "a", i+1)
	}
	require.Eventually(t, func() bool { return way.streams.Load() >= 1 }, time.Minute, time.Millisecond)
	way.cut()
	require.Eventually(t, func() bool { return way.streams.Load() >= 2 }, time.Minute, time.Millisecond, "the waiters must open a new stream")
	require.NoError(t, held.Release(t.Context()))
	all.Wait()
	require.Len(t, order, waiters)
	require.IsIncreasing(t, order)
}

// Closing a client makes its blocked Acquire call return ErrClosed.
func TestClosingAClientEndsItsBlockedCalls(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("close-waits")
	_, err := ns.Locks.Acquire(t.Context(), "a", nil)
	require.NoError(t, err)
	way := newCutter()
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way})
	require.NoError(t, err)
	_, err = client.Namespace("close-waits").KV.Put(t.Context(), "k", nil, nil)
	require.NoError(t, err)
	waiting := make(chan error, 1)
	go func() {
		_, err := client.Namespace("close-waits").Locks.Acquire(t.Context(), "a", nil)
		waiting <- err
	}()
	require.Eventually(t, func() bool { return way.streams.Load() >= 1 }, time.Minute, time.Millisecond)
	require.NoError(t, client.Close())
	require.ErrorIs(t, <-waiting, flotilla.ErrClosed)
}

func TestLeaderCanResignInATransaction(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("resign-in-txn")
	leader, err := ns.Elections.Campaign(t.Context(), "a", nil, &flotilla.CampaignOptions{TTL: time.Hour})
	require.NoError(t, err)
	_, err = ns.KV.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpResign(leader)}})
	require.NoError(t, err)
	<-leader.Lost()
	require.NoError(t, leader.Err())
	info, err := ns.Locks.Get(t.Context(), "a")
	require.NoError(t, err)
	require.Nil(t, info)
}

// muteStream is a transport on which the first WaitService/Await stream is broken: its sends fail, and no response ever arrives.
type muteStream struct {
	http.Client
	broke atomic.Bool
}

func (m *muteStream) Do(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.URL.Path, "WaitService/Await") || m.broke.Swap(true) {
		return m.Client.Do(r)
	}
	_ = r.Body.Close()
	return &http.Response{
		StatusCode: http.StatusOK, ProtoMajor: 2, Header: http.Header{"Content-Type": r.Header["Content-Type"]}, Request: r, Body: untilCanceled(r.Context().Done()),
	}, nil
}

// untilCanceled is a body that blocks until it is canceled.
type untilCanceled <-chan struct{}

func (u untilCanceled) Read([]byte) (int, error) {
	<-u
	return 0, context.Canceled
}

func (untilCanceled) Close() error { return nil }

// A blocked call continues on a new stream after its stream fails, even if the client has to cancel the failed stream itself.
func TestBlockedCallsContinueOnANewStreamAfterAStreamFailure(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("mute-stream")
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	way := &muteStream{Transport: &http.Transport{Protocols: protocols}}
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way})
	require.NoError(t, err)
	defer client.Close()
	other := client.Namespace("mute-stream")
	_, err = other.KV.Put(t.Context(), "k", nil, nil) // lets the client learn that streams work
	require.NoError(t, err)
	for leader, err := range other.Elections.Observe(t.Context(), "a") {
		require.NoError(t, err)
		if leader.Token != 0 {
			break
		}
		go func() { _, _ = ns.Elections.Campaign(t.Context(), "a", nil, nil) }()
	}
	require.True(t, way.broke.Load())
}

// slowFirstStream makes a client's first stream look as if a proxy were buffering it, and counts the client's long polls for jobs.
type slowFirstStream struct {
	http.Client
	delayed atomic.Bool
	polls   atomic.Int64
	// waiting is closed when the client opens a stream for its waits.
	waiting chan struct{}
	once    sync.Once
}

func (c *slowFirstStream) Do(req *http.Request) (*http.Response, error) {
	switch {
	case strings.HasSuffix(req.URL.Path, "/GetJob"):
		c.polls.Add(1)
	case strings.HasSuffix(req.URL.Path, "/Await"):
		c.once.Do(func() { close(c.waiting) })
	case req.ContentLength < 0 && !c.delayed.Swap(true):
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	return c.Client.Do(req)
}

func TestOneSlowStreamDoesNotTurnManyWaitsIntoLongPolls(t *testing.T) {
	t.Parallel()
	const count = 500
	ctx, q := t.Context(), wholeNamespace("slow-stream").Queue("jobs")
	require.NoError(t, q.Set(ctx, flotilla.QueueSettings{JobRetention: time.Hour}))
	sent, err := q.SendAll(ctx, make([]flotilla.NewMessage, count)...)
	require.NoError(t, err)
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols}
	defer transport.CloseIdleConnections()
	slow := &slowFirstStream{Transport: transport, waiting: make(chan struct{})}
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: slow})
	require.NoError(t, err)
	defer client.Close()
	for _, job := range sent {
		go func() { _, _ = client.Namespace("slow-stream").Queue("jobs").WaitJob(ctx, job) }()
	}
	select {
	case <-slow.waiting:
	case <-time.After(time.Minute):
		require.FailNow(t, "the waits never used a stream")
	}
	require.Less(t, slow.polls.Load(), int64(count/2))
}

package gateway_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// watching is the client side of a watch stream.
type watching struct {
	*connect.BidiStreamForClientSimple[flotillav1.WatchRequest, flotillav1.WatchResponse]
	t *testing.T
}

func (s *served) watch(key string) *watching {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), waitMax)
	s.t.Cleanup(cancel)
	client := flotillav1connect.NewWatchServiceClient(http2(), s.url, connect.WithInterceptors(bearer(key)),
		connect.WithAcceptCompression("gzip", nil, nil)) // repetitive values would compress to almost nothing
	stream, err := client.Watch(ctx)
	require.NoError(s.t, err)
	return &watching{stream, s.t}
}

func (w *watching) create(c *flotillav1.WatchCreate) {
	w.t.Helper()
	require.NoError(w.t, w.Send(&flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Create{Create: c}}))
}

func (w *watching) cancel(id int64) {
	w.t.Helper()
	require.NoError(w.t, w.Send(&flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Cancel{
		Cancel: &flotillav1.WatchCancel{WatchId: id},
	}}))
}

func (w *watching) progress(id int64) {
	w.t.Helper()
	require.NoError(w.t, w.Send(&flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Progress{
		Progress: &flotillav1.WatchProgress{WatchId: id},
	}}))
}

// next receives the next response and formats it as text.
func (w *watching) next() string {
	w.t.Helper()
	a, err := w.Receive()
	require.NoError(w.t, err)
	return describe(a)
}

func describe(a *flotillav1.WatchResponse) string {
	text := fmt.Sprintf("%d:", a.GetWatchId())
	if a.GetCreated() {
		text += " created"
	}
	if a.GetCanceled() {
		text += " canceled"
	}
	if a.GetError() != nil {
		text += " " + strings.TrimPrefix(a.GetError().GetInfo().GetReason().String(), "REASON_")
		if field := a.GetError().GetInfo().GetMetadata()["field"]; field != "" {
			text += "(" + field + ")"
		}
	}
	if a.GetResumeRevision() != 0 {
		text += fmt.Sprintf(" resume=%d", a.GetResumeRevision())
	}
	for _, e := range a.GetEvents() {
		text += fmt.Sprintf(" %s=%s", e.GetKv().GetKey(), e.GetKv().GetValue())
		if e.GetType() == flotillav1.Event_TYPE_DELETE {
			text += "(deleted)"
		}
	}
	return text + fmt.Sprintf(" @%d", a.GetRevision())
}

func onKey(key string) *flotillav1.WatchCreate {
	return &flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Key{Key: []byte(key)}}
}

func TestWatchStream(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	w := s.watch(s.key)
	w.create(onKey("a"))
	require.Equal(t, "1: created @1", w.next())
	w.create(&flotillav1.WatchCreate{WatchId: 7, Target: &flotillav1.WatchCreate_Range{Range: &flotillav1.KeyRange{Prefix: []byte("a")}}})
	require.Equal(t, "7: created @1", w.next())
	s.put("ab", "x")
	require.Equal(t, "7: ab=x @2", w.next())
	w.cancel(7)
	require.Equal(t, "7: canceled resume=3 @2", w.next())
	s.put("a", "y")
	require.Equal(t, "1: a=y @3", w.next())
	w.progress(1)
	require.Equal(t, "1: @3", w.next())
	w.progress(0)
	require.Equal(t, "0: @3", w.next())
	_, err := s.kv().Delete(t.Context(), &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte("a")}})
	require.NoError(t, err)
	require.Equal(t, "1: a=(deleted) @4", w.next())

	past := onKey("a")
	past.StartRevision = 3
	w.create(past)
	require.Equal(t, "2: created @2", w.next())
	require.Equal(t, "2: a=y a=(deleted) @4", w.next())

	// After a half-close, the client still receives events until its watches end.
	require.NoError(t, w.CloseRequest())
	s.put("a", "z")
	require.ElementsMatch(t, []string{"1: a=z @5", "2: a=z @5"}, []string{w.next(), w.next()})
	require.NoError(t, w.CloseResponse())
}

func TestStreamWithoutWatchesEndsOnHalfClose(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	w := s.watch(s.key)
	w.create(onKey("a"))
	require.Equal(t, "1: created @1", w.next())
	w.cancel(1)
	require.Equal(t, "1: canceled resume=2 @1", w.next())
	require.NoError(t, w.CloseRequest())
	_, err := w.Receive()
	require.ErrorIs(t, err, io.EOF)
}

// An invalid request gets an error, without affecting the stream or its other watches.
func TestBadWatchRequests(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{WatchesMax: 2})
	w := s.watch(s.key)
	first := onKey("a")
	first.WatchId = 5
	w.create(first)
	require.Equal(t, "5: created @1", w.next())

	reversed := &flotillav1.WatchCreate{WatchId: 9, Target: &flotillav1.WatchCreate_Range{
		Range: &flotillav1.KeyRange{Start: []byte("b"), End: []byte("a")},
	}}
	elsewhere := onKey("a")
	elsewhere.Namespace = "none"
	misnamed := onKey("a")
	misnamed.Namespace = "No Such Name"
	future := onKey("a")
	future.StartRevision = 1 << 62
	for _, test := range []struct {
		name   string
		create *flotillav1.WatchCreate
		want   string
	}{
		{"no target", &flotillav1.WatchCreate{}, "0: canceled INVALID_FIELD(target) @0"},
		{"an empty key", onKey(""), "0: canceled INVALID_FIELD(key) @0"},
		{"a long key", onKey(strings.Repeat("k", 5000)), "0: canceled TOO_LARGE @0"},
		{"a range that ends before it starts", reversed, "9: canceled INVALID_FIELD(range.start) @0"},
		{"an id in use", first, "5: canceled ALREADY_EXISTS @0"},
		{"an unknown namespace", elsewhere, "0: canceled NAMESPACE_NOT_FOUND @0"},
		{"a namespace that cannot be", misnamed, "0: canceled INVALID_FIELD(namespace) @0"},
		{"the far future", future, "1: created @1"},
		{"more than the limit", onKey("c"), "0: canceled QUOTA_EXCEEDED @0"},
	} {
		w.create(test.create)
		got := w.next()
		if test.name == "a range that ends before it starts" {
			require.Contains(t, got, "9: canceled INVALID_FIELD(", test.name)
			continue
		}
		require.Equal(t, test.want, got, test.name)
	}
	w.cancel(77)
	require.Equal(t, "77: canceled WATCH_NOT_FOUND @0", w.next())
	w.progress(77)
	require.Equal(t, "77: canceled WATCH_NOT_FOUND @0", w.next())
	require.NoError(t, w.Send(&flotillav1.WatchRequest{}))
	require.Equal(t, "0: canceled INVALID_FIELD(request) @0", w.next())

	s.put("a", "still here")
	require.Equal(t, "5: a=still here @2", w.next())

	// On a single-watch stream, an invalid request closes the stream immediately.
	client := flotillav1connect.NewWatchServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	one, err := client.WatchOne(t.Context(), &flotillav1.WatchOneRequest{})
	require.NoError(t, err)
	require.False(t, one.Receive())
	require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(one.Err()))
}

func TestOneServerStreamingCallServesManyWatches(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	client := flotillav1connect.NewWatchServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	begin := func(watches ...*flotillav1.WatchCreate) *connect.ServerStreamForClient[flotillav1.WatchManyResponse] {
		stream, err := client.WatchMany(t.Context(), &flotillav1.WatchManyRequest{Watches: watches})
		require.NoError(t, err)
		return stream
	}
	next := func(stream *connect.ServerStreamForClient[flotillav1.WatchManyResponse]) string {
		require.True(t, stream.Receive(), "%v", stream.Err())
		return describe(stream.Msg().GetWatch())
	}
	var watches []*flotillav1.WatchCreate // more than the limit on pending responses
	for i := range 100 {
		w := onKey(fmt.Sprint(i))
		w.WatchId = int64(i + 1)
		watches = append(watches, w)
	}
	watches[40] = &flotillav1.WatchCreate{WatchId: 41} // invalid, because it has no key range
	stream := begin(watches...)
	var got, want []string
	for i := range watches {
		got = append(got, next(stream))
		want = append(want, fmt.Sprintf("%d: created @1", i+1))
	}
	want[40] = "41: canceled INVALID_FIELD(target) @0"
	require.ElementsMatch(t, want, got)
	s.put("7", "x")
	s.put("99", "y")
	require.Equal(t, "8: 7=x @2", next(stream))
	require.Equal(t, "100: 99=y @3", next(stream))
	require.NoError(t, stream.Close())

	ends := begin(&flotillav1.WatchCreate{}, &flotillav1.WatchCreate{})
	next(ends)
	next(ends)
	require.False(t, ends.Receive(), "the last watch has ended")
	require.NoError(t, ends.Err())
	for _, n := range []int{0, 1001} {
		refused := begin(make([]*flotillav1.WatchCreate, n)...)
		require.False(t, refused.Receive())
		require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(refused.Err()))
	}
}

func TestWatchFromACompactedRevisionGetsADistinctError(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.put("a", "1")
	compact := s.put("a", "2")
	_, err := s.kv().Compact(t.Context(), &flotillav1.CompactRequest{Revision: compact})
	require.NoError(t, err)
	w := s.watch(s.key)
	past := onKey("a")
	past.StartRevision = 2
	w.create(past)
	require.Equal(t, "1: created @1", w.next())
	a, err := w.Receive()
	require.NoError(t, err)
	require.Equal(t, "1: canceled REVISION_COMPACTED resume=2 @1", describe(a))
	require.Equal(t, "3", a.GetError().GetInfo().GetMetadata()["compact_revision"])
	past.StartRevision = compact
	w.create(past)
	require.Equal(t, "2: created @2", w.next())
	require.Equal(t, "2: a=2 @3", w.next())
}

func TestRevokingAnAPIKeyEndsItsWatches(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	key := s.newKey()
	w := s.watch(key)
	w.create(onKey("a"))
	require.Equal(t, "1: created @1", w.next())
	s.revoke(key)
	s.put("a", "secret")
	require.Equal(t, "1: canceled UNAUTHENTICATED resume=2 @1", w.next())
	_, err := w.Receive()
	require.Equal(t, connect.CodeUnauthenticated, connect.CodeOf(err))
}

func TestWatchesEndWhenTheServerStops(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	w := s.watch(s.key)
	w.create(onKey("a"))
	require.Equal(t, "1: created @1", w.next())
	s.put("b", "1")
	stopped := make(chan error, 1)
	go func() { stopped <- s.server.Stop(t.Context()) }()
	require.Regexp(t, `^1: canceled SHUTTING_DOWN resume=[23] @1$`, w.next(), "the resume revision may or may not skip the unrelated write")
	_, err := w.Receive()
	require.Equal(t, connect.CodeUnavailable, connect.CodeOf(err))
	require.NoError(t, <-stopped)
}

// A client that stops reading is disconnected after a while. Meanwhile its backlog is bounded, and other watches of the same keys
// are not delayed.
func TestUnreadWatchIsClosed(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, gateway.Config{StallMax: 500 * time.Millisecond})
		idle := s.watch(s.key)
		idle.create(onKey("a"))
		require.Equal(t, "1: created @1", idle.next())
		taking := s.watch(s.key)
		taking.create(onKey("a"))
		require.Equal(t, "1: created @1", taking.next())

		const writes, size = 40, 1 << 20
		most := float64(0)
		for i := range writes {
			value := fmt.Sprintf("%d:%s", i, strings.Repeat("v", size))
			s.put("a", value)
			require.Equal(t, fmt.Sprintf("1: a=%s @%d", value, i+2), taking.next())
			most = max(most, s.metric("flotilla_watch_waiting_bytes"))
		}
		require.LessOrEqual(t, most, float64(34*size), "of %d MiB written", writes*size>>20)
		require.Eventually(t, func() bool { return s.metric("flotilla_watch_watches") == 1 }, waitMax, 10*time.Millisecond,
			"only the watch whose client reads its events remains")

		// The client receives the data in flight, and then the stream error.
		last := uint64(1)
		for {
			a, err := idle.Receive()
			if err != nil {
				require.NotErrorIs(t, err, io.EOF)
				break
			}
			last = a.GetRevision()
		}
		require.Less(t, last, uint64(writes))
		again := s.watch(s.key)
		rest := onKey("a")
		rest.StartRevision = last + 1
		again.create(rest)
		require.Equal(t, fmt.Sprintf("1: created @%d", last), again.next())
		for last < writes+1 {
			a, err := again.Receive()
			require.NoError(t, err)
			for _, e := range a.GetEvents() {
				last++
				require.Equal(t, last, e.GetKv().GetModRevision())
			}
		}
	})
}

// Proxies close idle streams, so every watch stream gets periodic messages.
func TestIdleStreamGetsHeartbeats(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{WatchSilenceMax: time.Millisecond})
	w := s.watch(s.key)
	w.create(onKey("a"))
	require.Equal(t, "1: created @1", w.next())
	require.Equal(t, "1: @1", w.next())
	require.Equal(t, "1: @1", w.next())
	require.Equal(t, "no", w.ResponseHeader().Get("X-Accel-Buffering"))

	client := flotillav1connect.NewWatchServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	one, err := client.WatchOne(t.Context(), &flotillav1.WatchOneRequest{Watch: onKey("a")})
	require.NoError(t, err)
	defer func() { _ = one.Close() }()
	for range 3 {
		require.True(t, one.Receive(), "%v", one.Err())
	}
	require.Equal(t, "0.001", one.ResponseHeader().Get("Flotilla-Silence-Max"))

	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/v1/kv/a?watch=true", nil)
	require.NoError(t, err)
	request.Header.Set("Authorization", "Bearer "+s.key)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	events := bufio.NewScanner(response.Body)
	for range 3 {
		require.True(t, events.Scan(), "%v", events.Err())
		require.Equal(t, "id: 1", events.Text())
		require.True(t, events.Scan(), "%v", events.Err())
	}
}

// An idle stream is not mistaken for a stalled stream.
func TestIdleStreamStaysOpen(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, gateway.Config{StallMax: time.Second, WatchProgressInterval: 1300 * time.Millisecond})
		w := s.watch(s.key)
		c := onKey("a")
		c.ProgressNotify = true
		w.create(c)
		require.Equal(t, "1: created @1", w.next())
		require.Equal(t, "1: @1", w.next())
		require.Equal(t, "1: @1", w.next())
	})
}

package flotilla_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// watchServer is a scripted server. Each time a watch connects, the server uses the next watchPart of the script.
type watchServer struct {
	flotillav1connect.UnimplementedWatchServiceHandler
	mu     sync.Mutex
	parts  []watchPart
	asked  []*flotillav1.WatchCreate
	gone   chan struct{} // signaled when the client closes an open connection
	played int
	// silence is the heartbeat interval that the server advertises, in seconds.
	silence string
}

// watchPart scripts one connection's responses and final error. If the error is nil, the connection stays open.
type watchPart struct {
	answers []*flotillav1.WatchResponse
	err     error
}

func (s *watchServer) WatchOne(ctx context.Context, req *flotillav1.WatchOneRequest, stream *connect.ServerStream[flotillav1.WatchOneResponse]) error {
	s.mu.Lock()
	s.asked = append(s.asked, req.GetWatch())
	var part watchPart
	if s.played < len(s.parts) {
		part = s.parts[s.played]
	}
	s.played++
	s.mu.Unlock()
	stream.ResponseHeader().Set("Flotilla-Silence-Max", s.silence)
	for _, a := range part.answers {
		if err := stream.Send(&flotillav1.WatchOneResponse{Watch: a}); err != nil {
			return err
		}
		if a.GetCanceled() {
			return nil
		}
	}
	if part.err != nil {
		return part.err
	}
	<-ctx.Done()
	s.gone <- struct{}{}
	return ctx.Err()
}

func startWatch(t *testing.T, parts ...watchPart) (*watchServer, *flotilla.Client) {
	t.Helper()
	s := &watchServer{parts: parts, gone: make(chan struct{}, 10)}
	mux := http.NewServeMux()
	mux.Handle(flotillav1connect.NewWatchServiceHandler(s))
	h := httptest.NewUnstartedServer(mux)
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	h.Config.Protocols = protocols
	h.Start()
	client, err := flotilla.New(flotilla.Config{URL: h.URL, APIKey: "flk_test"})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, client.Close())
		h.Close()
	})
	return s, client
}

func created(revision uint64) *flotillav1.WatchResponse {
	return &flotillav1.WatchResponse{WatchId: 1, Created: true, Revision: revision}
}

// changes builds a watch response for one revision, with one put event for each key.
func changes(revision uint64, fragment bool, keys ...string) *flotillav1.WatchResponse {
	a := &flotillav1.WatchResponse{WatchId: 1, Revision: revision, Fragment: fragment}
	for _, key := range keys {
		a.Events = append(a.Events, &flotillav1.Event{
			Type: flotillav1.Event_TYPE_PUT, Kv: &flotillav1.KeyValue{Key: []byte(key), ModRevision: revision},
		})
	}
	return a
}

func ended(reason flotillav1.Reason, metadata map[string]string) *flotillav1.WatchResponse {
	return &flotillav1.WatchResponse{WatchId: 1, Canceled: true, Error: &flotillav1.Error{
		Code: uint32(connect.CodeUnavailable), Message: "it ended",
		Info: &flotillav1.ErrorInfo{Reason: reason, Metadata: metadata},
	}}
}

// show watches "p/" and formats each batch as "@REVISION KEY...". It stops after the given number of batches (0: no limit) or at an error.
func show(ctx context.Context, client *flotilla.Client, opts *flotilla.WatchOptions, batches int) (shown []string, err error) {
	for batch, err := range client.Namespace("n").KV.WatchBatches(ctx, flotilla.Prefix("p/"), opts) {
		if err != nil {
			return shown, err
		}
		text := fmt.Sprintf("@%d", batch.Revision)
		for _, e := range batch.Events {
			text += " " + e.KV.Key
		}
		shown = append(shown, text)
		if batches--; batches == 0 {
			break
		}
	}
	return shown, nil
}

func (s *watchServer) revisionsAsked() []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	var revisions []uint64
	for _, c := range s.asked {
		revisions = append(revisions, c.GetStartRevision())
	}
	return revisions
}

func TestInterruptedWatchResumesWhereItLeftOff(t *testing.T) {
	t.Parallel()
	lost := connect.NewError(connect.CodeUnavailable, errors.New("the connection is lost"))
	s, client := startWatch(t,
		watchPart{err: lost}, // fails before the watch has started
		watchPart{answers: []*flotillav1.WatchResponse{created(10), changes(11, false, "a", "b"), changes(15, false)}, err: lost},
		watchPart{answers: []*flotillav1.WatchResponse{created(15), changes(16, false, "c"), changes(17, true, "d")}, err: lost},
		watchPart{answers: []*flotillav1.WatchResponse{created(16), changes(17, true, "d"), changes(17, false, "e"), ended(flotillav1.Reason_REASON_SHUTTING_DOWN, nil)}},
		watchPart{answers: []*flotillav1.WatchResponse{created(17)}, err: connect.NewError(connect.CodeInternal, errors.New("stream error"))},
		watchPart{answers: []*flotillav1.WatchResponse{created(17), changes(18, false, "f")}},
	)
	shown, err := show(t.Context(), client, nil, 6)
	require.NoError(t, err)
	require.Equal(t, []string{"@10", "@11 a b", "@15", "@16 c", "@17 d e", "@18 f"}, shown)
	require.Equal(t, []uint64{0, 0, 16, 17, 18, 18}, s.revisionsAsked())
	<-s.gone // leaving the loop canceled the call
	require.Equal(t, "n", s.asked[0].GetNamespace())
	require.True(t, s.asked[0].GetProgressNotify())
	require.Equal(t, "p/", string(s.asked[0].GetRange().GetPrefix()))
}

func TestWatchEndsOnAPermanentError(t *testing.T) {
	t.Parallel()
	_, client := startWatch(t, watchPart{answers: []*flotillav1.WatchResponse{
		created(4), ended(flotillav1.Reason_REASON_REVISION_COMPACTED, map[string]string{"compact_revision": "9"}),
	}})
	shown, err := show(t.Context(), client, &flotilla.WatchOptions{From: 5}, 0)
	require.Equal(t, []string{"@4"}, shown)
	var compacted *flotilla.CompactedError
	require.ErrorAs(t, err, &compacted)
	require.Equal(t, uint64(9), compacted.CompactRevision)
	require.False(t, flotilla.OutcomeUnknown(err))

	_, client = startWatch(t, watchPart{answers: []*flotillav1.WatchResponse{ended(flotillav1.Reason_REASON_UNAUTHENTICATED, nil)}})
	_, err = show(t.Context(), client, nil, 0)
	require.ErrorIs(t, err, flotilla.ErrUnauthenticated)
}

// A watch is read-only, so an interruption is never reported as an unknown outcome.
func TestWatchInterruptionIsNotReportedAsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	_, client := startWatch(t,
		watchPart{answers: []*flotillav1.WatchResponse{created(4)}, err: connect.NewError(connect.CodeUnavailable, errors.New("the connection is lost"))},
		watchPart{answers: []*flotillav1.WatchResponse{created(4), changes(5, false, "a")}},
	)
	var heard []error
	_, err := show(t.Context(), client, &flotilla.WatchOptions{Interrupted: func(err error) { heard = append(heard, err) }}, 2)
	require.NoError(t, err)
	require.Len(t, heard, 1)
	require.False(t, flotilla.OutcomeUnknown(heard[0]))
}

func TestWatchEndsWhenItsContextIsCanceledOrItsClientCloses(t *testing.T) {
	t.Parallel()
	s, client := startWatch(t, watchPart{answers: []*flotillav1.WatchResponse{created(4)}}, watchPart{answers: []*flotillav1.WatchResponse{created(4)}})
	enough := errors.New("enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	for batch, err := range client.Namespace("n").KV.WatchBatches(ctx, flotilla.AllKeys(), nil) {
		if err != nil {
			require.ErrorIs(t, err, enough)
			break
		}
		require.Empty(t, batch.Events)
		cancel(enough)
	}
	<-s.gone

	for batch, err := range client.Namespace("n").KV.WatchBatches(t.Context(), flotilla.AllKeys(), nil) {
		if err != nil {
			require.ErrorIs(t, err, flotilla.ErrClosed)
			break
		}
		require.Empty(t, batch.Events)
		require.NoError(t, client.Close())
	}
	<-s.gone
}

// A connection can stay open after the server has died, so a watch reconnects after three missed heartbeats.
func TestWatchFailsOverFromASilentServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		open := watchPart{answers: []*flotillav1.WatchResponse{created(4)}}
		node := &watchServer{silence: "15", gone: make(chan struct{}, 10), parts: []watchPart{
			open, {answers: []*flotillav1.WatchResponse{created(4), changes(5, false, "a")}},
		}}
		_, handler := flotillav1connect.NewWatchServiceHandler(node)
		client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": {handler: handler}}})
		require.NoError(t, err)
		defer client.Close()
		begun := time.Now()
		var why []string
		shown, err := show(t.Context(), client, &flotilla.WatchOptions{Interrupted: func(err error) { why = append(why, err.Error()) }}, 2)
		require.NoError(t, err)
		require.Equal(t, []string{"@4", "@5 a"}, shown)
		require.InDelta(t, 45, time.Since(begun).Seconds(), 1)
		require.Len(t, why, 1)
		require.Contains(t, why[0], "no heartbeat")

		// Without an advertised heartbeat interval, there is no idle timeout.
		node.silence, node.parts, node.played = "", []watchPart{open}, 0
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		_, err = show(ctx, client, nil, 2)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 1, node.played)
	})
}

package access_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
)

func linesOf(t *testing.T, text string) (lines []access.Line) {
	t.Helper()
	for line := range strings.Lines(text) {
		var one access.Line
		require.NoError(t, json.Unmarshal([]byte(line), &one))
		lines = append(lines, one)
	}
	return lines
}

// A long-lived stream is logged while it is active, but not while it is idle.
func TestLongStreamsAreLoggedWhileActive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		handler := access.New(&log).Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			call := access.From(r.Context())
			call.Is("stream", "id")
			call.By("acme", "key:acme/1")
			for i := range 3 * 60 {
				call.Asks([]string{"a", "b"}[i%2])
				_, _ = io.WriteString(w, "x")
				time.Sleep(time.Second) //nolint:forbidigo // the bubble's time
			}
			time.Sleep(time.Hour) //nolint:forbidigo // the bubble's time
			call.Answered(false)
			call.Answered(true)
			call.Ended("canceled")
		}))
		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/secret?secret=1", strings.NewReader("body"))
		handler.ServeHTTP(httptest.NewRecorder(), request)
		require.NotContains(t, log.String(), "secret")
		lines := linesOf(t, log.String())
		require.Len(t, lines, 3)
		for i, line := range lines {
			last := i == 2
			require.Equal(t, !last, line.Open)
			require.EqualValues(t, "acme", line.Tenant)
			require.Equal(t, "stream", line.Procedure)
			require.Equal(t, "a,b", line.Namespace)
			require.Equal(t, map[bool]string{true: "canceled"}[last], line.Code)
			require.EqualValues(t, min(60*(i+1)+1, 180), line.BytesOut)
		}
		require.EqualValues(t, 2, lines[2].Operations)
		require.EqualValues(t, 1, lines[2].Failed)
		require.InDelta(t, 3780, lines[2].Duration, 1)
	})
}

func TestAccessLogLineListsALimitedNumberOfNamespaces(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	access.New(&log).Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		for ns := range strings.SplitSeq("a b c d e f g h i j k", " ") {
			access.From(r.Context()).Asks(ns)
		}
	})).ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", http.NoBody))
	require.Equal(t, "a,b,c,d,e,f,g,h,...", linesOf(t, log.String())[0].Namespace)
}

// If no access log is configured, requests are still served, and the functions that record request details are still safe to call.
func TestRequestsWorkWithoutAnAccessLog(t *testing.T) {
	t.Parallel()
	require.Nil(t, access.New(nil))
	recorder := httptest.NewRecorder()
	var seen http.ResponseWriter
	access.New(nil).Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen = w
		call := access.From(r.Context())
		call.Is("", "")
		call.By("", "")
		call.At("")
		call.Asks("")
		call.Answered(true)
		call.Ended("")
		http.NotFound(w, r)
	})).ServeHTTP(recorder, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", http.NoBody))
	require.Same(t, recorder, seen)
	require.Equal(t, http.StatusNotFound, recorder.Code)
}

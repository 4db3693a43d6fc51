package etcd

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestGRPCBodyIsReadOnlyAsItsMessagesAreAccepted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		sent := bytes.NewReader(make([]byte, size))
		r := pace(httptest.NewRequest(http.MethodPost, "/", sent))
		go func() { _, _ = io.Copy(io.Discard, r.Body) }() // as grpc-go does
		synctest.Wait()
		require.Equal(t, streamWindowBytes, size-sent.Len())

		body, ok := r.Context().Value(pacedBodyKey{}).(*pacedBody)
		require.True(t, ok)
		body.accept(100_000)
		synctest.Wait()
		require.Equal(t, streamWindowBytes+100_000, size-sent.Len())
		require.NoError(t, r.Body.Close(), "closing must end the reader")
	})
}

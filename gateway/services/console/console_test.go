package console_test

import (
	"compress/gzip"
	"crypto/sha256"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/services/console"
)

func get(t *testing.T, audience console.Audience, path string, header ...string) *httptest.ResponseRecorder {
	t.Helper()
	mux, answer := http.NewServeMux(), httptest.NewRecorder()
	console.Mount(mux, audience)
	request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, http.NoBody)
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	mux.ServeHTTP(answer, request)
	return answer
}

func TestConsolePageIsConfiguredForItsAudience(t *testing.T) {
	t.Parallel()
	for _, audience := range []console.Audience{console.Tenants, console.Operators} {
		answer := get(t, audience, console.Path)
		require.Contains(t, answer.Body.String(), `data-for="`+string(audience)+`"`)
		require.Contains(t, answer.Header().Get("Content-Security-Policy"), "default-src 'none'")
		require.NotContains(t, answer.Header().Get("Content-Security-Policy"), "unsafe")
	}
	require.Equal(t, "console/", get(t, console.Tenants, "/console").Header().Get("Location"))
	require.Equal(t, http.StatusNotFound, get(t, console.Tenants, console.Path+"console.go").Code)
}

// TestAllConsoleFilesAreServed checks that the console's files total at most 250 KB compressed, and are not resent to a client that has
// cached them.
func TestAllConsoleFilesAreServed(t *testing.T) {
	t.Parallel()
	files, err := os.ReadDir("page")
	require.NoError(t, err)
	packed := 0
	for _, file := range files {
		path := console.Path + file.Name()
		if file.Name() == "index.html" {
			path = console.Path
		}
		plain, answer := get(t, console.Tenants, path, "Accept-Encoding", "br, gzip;q=0.0"), get(t, console.Tenants, path, "Accept-Encoding", "br, GZip; q=0.5")
		require.Equal(t, http.StatusOK, answer.Code, path)
		require.NotEmpty(t, plain.Body.Bytes(), path)
		packed += answer.Body.Len()
		reader, err := gzip.NewReader(answer.Body)
		require.NoError(t, err, path)
		unpacked, err := io.ReadAll(reader)
		require.NoError(t, err, path)
		require.Equal(t, plain.Body.Bytes(), unpacked, path)
		require.Equal(t, http.StatusNotModified, get(t, console.Tenants, path, "If-None-Match", plain.Header().Get("ETag")).Code, path)
		require.Equal(t, http.StatusOK, get(t, console.Tenants, path, "If-None-Match", answer.Header().Get("ETag")).Code, path)
	}
	t.Logf("%d bytes packed", packed)
	require.LessOrEqual(t, packed, 250_000)
}

func TestEmbeddedScriptIsUpToDate(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("page/console.js")
	require.NoError(t, err)
	served := get(t, console.Tenants, console.Path+"console.js").Body.Bytes()
	require.Equal(t, sha256.Sum256(script), sha256.Sum256(served), "run make generate")
}

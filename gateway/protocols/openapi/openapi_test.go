package openapi

import (
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCommittedOpenAPIDocumentIsServed(t *testing.T) {
	t.Parallel()
	committed, err := os.ReadFile("openapi.json")
	require.NoError(t, err)
	mux := http.NewServeMux()
	Mount(mux)
	request, first, second := httptest.NewRequest(http.MethodGet, Path, nil), httptest.NewRecorder(), httptest.NewRecorder()
	mux.ServeHTTP(first, request)
	require.Equal(t, "application/json", first.Header().Get("Content-Type"))
	if first.Body.String() != string(committed) {
		t.Fatal("the embedded copy differs from openapi.json: run make generate")
	}

	request.Header.Set("If-None-Match", first.Header().Get("ETag"))
	mux.ServeHTTP(second, request)
	require.Equal(t, http.StatusNotModified, second.Code)
}

package intercept

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestOrigins(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ setting, allowed, other string }{
		{"https://app.example.com", "https://app.example.com", "https://example.com"},
		{"https://App.example.com:443/", "https://app.example.com", "http://app.example.com"},
		{"http://localhost:5173", "http://localhost:5173", "http://localhost"},
		{"https://*.example.com", "https://a.b.example.com", "https://example.com"},
		{"https://*.example.com", "https://a.example.com", "https://aexample.com"},
		{"capacitor://localhost", "capacitor://localhost", "null"},
		{"*", "https://anything.example", ""},
	} {
		o, err := ParseOrigins([]string{"https://another.example", test.setting})
		require.NoError(t, err, test.setting)
		require.True(t, allows(o.allowed, test.allowed), "%+v", test)
		require.False(t, allows(o.allowed, test.other), "%+v", test)
	}
	for _, text := range []string{"", "example.com", "https://", "https://example.com/app", "https://u@example.com", "https://a.*.com", "https://*", "localhost:80", "null"} {
		_, err := ParseOrigins([]string{text})
		require.ErrorContains(t, err, "invalid origin", text)
	}
	_, err := ParseOrigins(make([]string, originsMax+1))
	require.ErrorContains(t, err, "too many")
}

func TestOriginsHandler(t *testing.T) {
	t.Parallel()
	o, err := ParseOrigins([]string{"https://app.example.com"})
	require.NoError(t, err)
	served := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	ask := func(method, origin, wanted string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(method, "/v1/kv/a", nil)
		r.Header.Set("Origin", origin)
		r.Header.Set("Access-Control-Request-Headers", "authorization,if-match")
		if wanted != "" {
			r.Header.Set("Access-Control-Request-Method", wanted)
		}
		w := httptest.NewRecorder()
		o.Handler(served).ServeHTTP(w, r)
		require.Equal(t, "Origin", w.Header().Get("Vary"))
		return w
	}
	preflight := ask(http.MethodOptions, "https://app.example.com", http.MethodPut)
	require.Equal(t, http.StatusNoContent, preflight.Code)
	require.Equal(t, "https://app.example.com", preflight.Header().Get("Access-Control-Allow-Origin"))
	require.Contains(t, preflight.Header().Get("Access-Control-Allow-Methods"), http.MethodPut)
	require.Equal(t, "authorization,if-match", preflight.Header().Get("Access-Control-Allow-Headers"))
	for _, w := range []*httptest.ResponseRecorder{
		ask(http.MethodGet, "https://app.example.com", ""), ask(http.MethodOptions, "https://app.example.com", ""),
	} {
		require.Equal(t, http.StatusTeapot, w.Code)
		require.Equal(t, "https://app.example.com", w.Header().Get("Access-Control-Allow-Origin"))
		require.Equal(t, "*", w.Header().Get("Access-Control-Expose-Headers"))
	}
	other := ask(http.MethodGet, "https://other.example", "")
	require.Equal(t, http.StatusTeapot, other.Code)
	require.Empty(t, other.Header().Get("Access-Control-Allow-Origin"))
	refusals := []*httptest.ResponseRecorder{ask(http.MethodOptions, "https://other.example", http.MethodPut), httptest.NewRecorder()}
	r := httptest.NewRequest(http.MethodOptions, "/v1/kv/a", nil)
	r.Header.Set("Origin", "https://app.example.com")
	r.Header.Set("Access-Control-Request-Method", http.MethodPut)
	Origins{}.Handler(served).ServeHTTP(refusals[1], r)
	for _, w := range refusals {
		require.Equal(t, http.StatusForbidden, w.Code)
		require.Empty(t, w.Header().Get("Access-Control-Allow-Origin"))
		require.Contains(t, w.Body.String(), "--allow-origins", "the error names the flag that allows the origin")
	}
}

// theirs is a fake catalog in which no tenant allows any CORS origin.
type theirs struct{ Records }

func (theirs) Tenant(context.Context, tenancy.TenantID) (*tenants.Tenant, error) {
	return &tenants.Tenant{}, nil
}

// The response to a disallowed origin must have no Access-Control-Allow-Origin header. This must hold for every way in which the handler
// can write that response.
func TestDisallowedOriginsGetNoCORSHeader(t *testing.T) {
	t.Parallel()
	o, err := ParseOrigins([]string{"tenants"})
	require.NoError(t, err)
	a := NewAuthenticator(AuthConfig{Records: theirs{}})
	for name, write := range map[string]func(http.ResponseWriter){
		"without a write": func(http.ResponseWriter) {},
		"with a status":   func(w http.ResponseWriter) { w.WriteHeader(http.StatusOK) },
		"with a body":     func(w http.ResponseWriter) { _, _ = w.Write([]byte("words")) },
		"as a stream":     func(w http.ResponseWriter) { w.(http.Flusher).Flush() }, //nolint:errcheck,forcetypeassert // it has to be one
		"by a controller": func(w http.ResponseWriter) { _ = http.NewResponseController(w).Flush() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := httptest.NewServer(o.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if err := a.keepFromOthers(r.Context(), "tenant"); err != nil {
					t.Error(err)
				}
				write(w)
				if err := http.NewResponseController(w).SetWriteDeadline(time.Time{}); err != nil {
					t.Errorf("cannot reach the underlying ResponseWriter: %v", err)
				}
			})))
			t.Cleanup(server.Close)
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, http.NoBody)
			require.NoError(t, err)
			r.Header.Set("Origin", "https://other.example")
			response, err := server.Client().Do(r)
			require.NoError(t, err)
			require.NoError(t, response.Body.Close())
			require.Equal(t, http.StatusOK, response.StatusCode)
			require.Empty(t, response.Header.Get("Access-Control-Allow-Origin"))
		})
	}
}

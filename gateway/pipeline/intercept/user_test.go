package intercept

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseUser(t *testing.T) {
	t.Parallel()
	id := strings.Repeat("a", 16)
	for name, want := range map[string]User{
		id:               {Namespace: "default", KeyID: id},
		"acme/app":       {Tenant: "acme", Namespace: "app"},
		"acme/app/" + id: {Tenant: "acme", Namespace: "app", KeyID: id},
	} {
		got, err := ParseUser(name)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for _, name := range []string{"", "a", "/", "a/", "acme//" + id, "acme/app/", "acme/app/x", "a/b/c/d", "acme/App"} {
		_, err := ParseUser(name)
		require.Error(t, err, name)
	}
}

// A browser sends its client certificate for any web page, so the certificate must not authenticate requests from pages.
func TestBrowserPagesCannotUseAClientCertificate(t *testing.T) {
	t.Parallel()
	for header, want := range map[string]string{"": "k", "Sec-Fetch-Site: none": "k", "Sec-Fetch-Site: cross-site": "", "Origin: https://page.example": ""} {
		r := httptest.NewRequest(http.MethodPost, "/v1/queues/q/messages", nil)
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "k"}}}}}
		if name, value, ok := strings.Cut(header, ": "); ok {
			r.Header.Set(name, value)
		}
		require.Equal(t, want, CommonName(r), header)
	}
}

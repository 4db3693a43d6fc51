package tlsfiles

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/tls/cert"
)

func TestOnlySessionsWithoutAClientCertificateAreResumed(t *testing.T) {
	t.Parallel()
	dir, authority := newDir(t)
	identity, err := Load(filesIn(t, dir), env())
	require.NoError(t, err)
	files, err := authority.Client("4tqx", "", year)
	require.NoError(t, err)
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = identity.API()
	server.StartTLS()
	defer server.Close()
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		for _, shown := range []*cert.Files{nil, &files} {
			config := clientOf(t, authority, shown)
			config.MaxVersion, config.ClientSessionCache = version, tls.NewLRUClientSessionCache(1)
			client := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
			for _, resumes := range []bool{false, shown == nil} {
				response, err := client.Get(server.URL)
				require.NoError(t, err)
				_, _ = io.Copy(io.Discard, response.Body)
				require.NoError(t, response.Body.Close())
				require.Equal(t, resumes, response.TLS.DidResume)
			}
		}
	}
}

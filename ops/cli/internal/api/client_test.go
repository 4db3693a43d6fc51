package api

import (
	"crypto/tls"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// nginx before 1.23.4 does not offer TLS 1.3 by default.
func TestCAFileWorksWithAProxyThatSupportsOnlyTLS12(t *testing.T) {
	t.Parallel()
	proxy := httptest.NewUnstartedServer(http.NotFoundHandler())
	proxy.TLS = &tls.Config{MinVersion: tls.VersionTLS12, MaxVersion: tls.VersionTLS12}
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	require.NoError(t, os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw}), 0o600))

	config, err := loadCA(caFile)
	require.NoError(t, err)
	conn, err := (&tls.Dialer{Config: config}).DialContext(t.Context(), "tcp", proxy.Listener.Addr().String())
	require.NoError(t, err)
	require.NoError(t, conn.Close())
}

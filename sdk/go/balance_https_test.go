package flotilla_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// certificateFor returns a self-signed certificate for one name.
func certificateFor(t *testing.T, name string) (tls.Certificate, *x509.CertPool) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	parsed, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	trusted := x509.NewCertPool()
	trusted.AddCert(parsed)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, trusted
}

// Certificates are verified against the service name, not the address.
func TestCertificatesAreVerifiedByServiceName(t *testing.T) {
	ns := wholeNamespace("certificates")
	certificate, trusted := certificateFor(t, "secure")
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.TLS, server.EnableHTTP2 = &tls.Config{Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS12}, true
	server.StartTLS()
	defer server.Close()
	address, _ := server.Listener.Addr().(*net.TCPAddr)
	for _, service := range []string{"secure", "other"} {
		_, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: service, Address: address.IP.String(), Port: address.Port}, nil)
		require.NoError(t, err)
	}
	get := func(base *http.Transport, service string) (protocol int, err error) {
		transport := ns.Registry.Transport(&flotilla.TransportOptions{Base: base})
		defer transport.Close()
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+service+"/", nil)
		require.NoError(t, err)
		response, err := transport.RoundTrip(request)
		if err != nil {
			return 0, err
		}
		return response.ProtoMajor, response.Body.Close()
	}
	trusting := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: trusted, MinVersion: tls.VersionTLS12}}
	used := &http.Transport{}
	used.Clone() // Clone initializes the transport, as its first request would
	used.TLSClientConfig.RootCAs = trusted
	for protocol, base := range map[int]*http.Transport{1: trusting, 2: used} {
		got, err := get(base, "secure")
		require.NoError(t, err)
		require.Equal(t, protocol, got, "the HTTP version is that of the base transport")
		_, err = get(base, "other")
		require.ErrorAs(t, err, new(x509.HostnameError))
		require.Empty(t, base.TLSClientConfig.ServerName, "it is the caller's")
	}
	named := trusting.Clone()
	named.TLSClientConfig.ServerName = "secure"
	_, err := get(named, "other")
	require.NoError(t, err, "an explicit ServerName overrides the service name")
}

package node

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/tls/tlsfiles"
)

// withEcho returns a configuration that has an extra listener named "echo". It also returns the flags of all listeners, by name.
func withEcho(t *testing.T, dev bool, onStartAndStop func(*Node)) (*Config, map[string]Flag) {
	t.Helper()
	cfg := &Config{DataDir: filepath.Join(t.TempDir(), "data"), Bootstrap: true, DataShards: 1, Name: "n1"}
	cfg.extraListeners = []listener{{
		name: "echo", title: "the echo API", label: "echo", advertised: true,
		cert:  certSpec{name: "echo", config: (*tlsfiles.Identity).Ops},
		flags: []Flag{{Name: "echo-text", initial: "hello"}},
		newServer: func(n *Node, p *port) (server, error) {
			onStartAndStop(n)
			s := newHTTPServer(p, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				_, _ = io.WriteString(w, n.local.cfg.setting("echo-text"))
			}), nil)
			return serverFuncs{s.Serve, func(ctx context.Context) { onStartAndStop(n); s.Stop(ctx) }}, nil
		},
	}}
	flags := make(map[string]Flag)
	for _, f := range cfg.ListenerFlags(dev) {
		require.NotContains(t, flags, f.Name)
		flags[f.Name] = f
	}
	return cfg, flags
}

func TestAddingARowToTheListenerTableAddsAProtocol(t *testing.T) {
	t.Parallel()
	var readiness []bool
	cfg, flags := withEcho(t, false, func(n *Node) { readiness = append(readiness, n.Ready() == nil) })
	cfg.Addresses = Addresses{ListenAPI: "127.0.0.1:0", ListenOps: "127.0.0.1:0", ListenEtcd: "127.0.0.1:0"}
	set := func(flag, value string) error {
		require.NoError(t, flags[flag].Set(value))
		return cfg.WithDefaults().Validate()
	}
	certFile, keyFile, client := testCertificate(t)
	require.ErrorContains(t, set("listen-echo", ":0"), "--listen-echo", "it is public and unencrypted")
	require.NoError(t, set("listen-echo", "127.0.0.1:0"))
	require.ErrorContains(t, set("advertise-echo", "0.0.0.0:1"), "--advertise-echo")
	require.NoError(t, set("advertise-echo", "127.0.0.1:0"))
	require.ErrorContains(t, set("echo-cert-file", certFile), "--echo-key-file")
	require.NoError(t, set("echo-key-file", keyFile))

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var node *Node
	var endpoint Endpoint
	var body []byte
	require.NoError(t, Run(ctx, *cfg, func(_ context.Context, n *Node) error {
		defer stop()
		node, endpoint, readiness = n, n.Endpoints()[len(n.Endpoints())-1], append(readiness, n.health.serving.Load())
		response, err := client.Get(endpoint.Address)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err = io.ReadAll(response.Body)
		return err
	}))
	require.Equal(t, "hello", string(body))
	require.Equal(t, "echo", endpoint.Label)
	require.Contains(t, endpoint.Address, "https://127.0.0.1:")
	require.Equal(t, "echo", node.certs.describe()[0].Port)
	require.Equal(t, []bool{false, true, false}, readiness, "the node is ready only while the server runs")
	require.ErrorIs(t, node.ports.get("echo").socket.Close(), net.ErrClosed)
}

func TestAddingARowToTheListenerTableAddsAProtocolToDevNodes(t *testing.T) {
	t.Parallel()
	cfg, flags := withEcho(t, true, nil)
	require.NotContains(t, flags, "listen-peer")
	require.NoError(t, flags["listen-echo"].Set("127.0.0.1:1, 127.0.0.1:2"))
	configs, err := cfg.SplitAddresses(3)
	require.NoError(t, err)
	for i, want := range []string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:0"} {
		require.Equal(t, want, configs[i].setting("listen-echo"))
		require.Empty(t, configs[i].ListenSQS, "a port that is off stays off")
	}
	_, err = cfg.SplitAddresses(1)
	require.ErrorContains(t, err, "--listen-echo has 2 addresses")
}

// testCertificate writes the certificate of package httptest to files, and returns a client that trusts it.
func testCertificate(t *testing.T) (certFile, keyFile string, client *http.Client) {
	t.Helper()
	s := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(s.Close)
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	require.NoError(t, err)
	certFile, keyFile = filepath.Join(t.TempDir(), "echo.crt"), filepath.Join(t.TempDir(), "echo.key")
	require.NoError(t, os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600))
	require.NoError(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
	return certFile, keyFile, s.Client()
}

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestEtcdHTTPS serves HTTP/1.1, HTTP/2 and gRPC on one TLS port, including to clients that offer several protocols.
func TestEtcdHTTPS(t *testing.T) {
	t.Parallel()
	ca, dir := newAuthority(t), t.TempDir()
	server, serverKey := ca.issue(t, "node")
	for name, block := range map[string]*pem.Block{"cert": server, "key": serverKey, "ca": ca.certificate} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600))
	}
	dev := process.Dev(t, "--etcd-cert-file", filepath.Join(dir, "cert"), "--etcd-key-file", filepath.Join(dir, "key"), "--etcd-client-ca-file", filepath.Join(dir, "ca"))
	require.NoError(t, dev.Client(t).CreateNamespaces(t.Context(), "other"))
	id := strings.Split(dev.Info.APIKey, "_")[1]
	certificate, key := ca.issue(t, "dev/other/"+id)
	pair, err := tls.X509KeyPair(pem.EncodeToMemory(certificate), pem.EncodeToMemory(key))
	require.NoError(t, err)
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM(pem.EncodeToMemory(ca.certificate)))
	config := func(protocols ...string) *tls.Config {
		return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12, ServerName: "127.0.0.1", Certificates: []tls.Certificate{pair}, NextProtos: protocols}
	}

	for proto, transport := range map[string]*http.Transport{
		"HTTP/1.1": {TLSClientConfig: config()},
		"HTTP/2.0": {TLSClientConfig: config(), ForceAttemptHTTP2: true},
	} {
		t.Cleanup(transport.CloseIdleConnections)
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, dev.Info.EtcdURL+"/v3/kv/put", strings.NewReader(`{"key": "aHR0cA=="}`))
		require.NoError(t, err)
		response, err := (&http.Client{Transport: transport}).Do(request)
		require.NoError(t, err)
		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, http.StatusOK, response.StatusCode, string(text))
		require.Equal(t, proto, response.Proto)
	}
	// Rejecting a client in the middle of its request must not harm the node.
	stranger := config()
	stranger.Certificates = nil
	transport := &http.Transport{TLSClientConfig: stranger, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	for _, path := range []string{"/v3/watch", "/v3/lease/keepalive"} {
		for range 20 {
			body, more := io.Pipe()
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, dev.Info.EtcdURL+path, body)
			require.NoError(t, err)
			request.Header.Set("Authorization", "wrong")
			response, err := (&http.Client{Transport: transport}).Do(request)
			require.NoError(t, err)
			require.Equal(t, http.StatusUnauthorized, response.StatusCode)
			require.NoError(t, more.Close())
			require.NoError(t, response.Body.Close())
		}
	}
	got, err := dev.Client(t).Namespace("other").KV.Get(t.Context(), "http", nil)
	require.NoError(t, err, "the client certificate selects the namespace")
	require.EqualValues(t, 2, got.Version)

	for _, protocols := range [][]string{{"h2"}, {"h2", "http/1.1"}} {
		conn := dialEtcd(t, dev.Info.EtcdURL, grpc.WithTransportCredentials(credentials.NewTLS(config(protocols...))))
		answer, err := pb.NewKVClient(conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("http")})
		require.NoError(t, err)
		require.EqualValues(t, 1, answer.GetCount())
		_, err = pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1<<20)})
		require.NoError(t, err, "a request may be larger than the stream's window")
	}

	response, err := http.Get(strings.Replace(dev.Info.EtcdURL, "https:", "http:", 1) + "/health")
	require.NoError(t, err)
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.Equal(t, http.StatusBadRequest, response.StatusCode)
	require.Contains(t, string(text), "this port requires TLS")
}

// TestEtcdMetrics scrapes metrics like Prometheus, and like `etcdctl check datascale`, which reads the memory usage.
func TestEtcdMetrics(t *testing.T) {
	t.Parallel()
	dev := process.Dev(t)
	response, err := http.Get(dev.Info.EtcdURL + "/metrics")
	require.NoError(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Regexp(t, `(?m)^process_resident_memory_bytes [0-9.e+]+$`, string(text))
	require.Contains(t, string(text), "\netcd_server_is_leader 1\n")
}

// TestEtcdMembersAgreeOnOneLeader checks that all members report the same leader and exactly one claims to be it, even if a member has no
// replica.
func TestEtcdMembersAgreeOnOneLeader(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "4")
		c.Add(t, "--roles", "gateway")
		ctx := withToken(t.Context(), "token", c.Info.APIKey)
		ask := func() (leaders map[uint64]int, leading int) {
			leaders = make(map[uint64]int)
			for _, endpoint := range c.EtcdEndpoints() {
				status, err := pb.NewMaintenanceClient(dialEtcd(t, endpoint)).Status(ctx, new(pb.StatusRequest))
				require.NoError(t, err)
				leaders[status.GetLeader()]++
				if status.GetLeader() == status.GetHeader().GetMemberId() {
					leading++
				}
			}
			return leaders, leading
		}
		require.Eventually(t, func() bool {
			leaders, leading := ask()
			return len(leaders) == 1 && leaders[0] == 0 && leading == 1
		}, 20*time.Second, 100*time.Millisecond)
	})
}

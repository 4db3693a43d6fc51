// Package testserver replaces the package of the same name in the Kubernetes storage tests. Instead of starting
// etcd for each test, it connects to an empty namespace of a running Flotilla cluster.
package testserver

import (
	"encoding/json"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

// used counts the namespaces handed out to tests.
var used atomic.Int64 //nolint:gochecknoglobals // the tests pass nothing that could hold it

// NewTestConfig returns an empty etcd configuration. RunEtcd ignores it, because the Flotilla cluster is already running.
func NewTestConfig(testing.TB) *embed.Config { return new(embed.Config) }

// RunEtcd returns a client for a namespace that no test has used. It reads the endpoints and credentials from the PLANES_SUITE environment
// variable.
func RunEtcd(tb testing.TB, _ *embed.Config) *kubernetes.Client {
	tb.Helper()
	var at struct {
		Endpoints            []string
		CA, Cert, Key        string
		UserFormat, Password string
	}
	require.NoError(tb, json.Unmarshal([]byte(os.Getenv("PLANES_SUITE")), &at))
	tlsConfig, err := transport.TLSInfo{TrustedCAFile: at.CA, CertFile: at.Cert, KeyFile: at.Key}.ClientConfig()
	require.NoError(tb, err)
	client, err := kubernetes.New(clientv3.Config{
		Endpoints: at.Endpoints, TLS: tlsConfig, DialTimeout: 30 * time.Second, Logger: zap.NewNop(),
		Username: fmt.Sprintf(at.UserFormat, used.Add(1)-1), Password: at.Password,
	})
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = client.Close() })                        // some tests close the client themselves
	lists := storagetesting.NewKubernetesRecorder(client.Kubernetes) // the Kubernetes tests count calls with these recorders
	client.KV, client.Kubernetes = storagetesting.NewKVRecorder(client.KV, lists), lists
	return client
}

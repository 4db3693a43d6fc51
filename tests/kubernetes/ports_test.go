package kubernetes

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestControlPlaneAndSQSPorts installs the chart with the Helm values from docs/operate/helm.md, and calls each port.
func TestControlPlaneAndSQSPorts(t *testing.T) {
	t.Parallel()
	m := startMachines(t, "a")
	const host = "flotilla." + namespace + ".svc.cluster.local"
	certs := t.TempDir()
	cert := func(args ...string) {
		require.Zero(t, start(t, "cert", nil, flotilla, slices.Concat([]string{"cert"}, args, []string{"--dir", certs})...).wait(t))
	}
	cert("ca")
	cert("node", "etcd", "--host", host)
	_, err := m.CoreV1().Secrets(namespace).Create(t.Context(), &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "etcd-certs"}, Data: map[string][]byte{
		"ca.crt": read(t, certs+"/ca.crt"), "tls.crt": read(t, certs+"/node-etcd.crt"), "tls.key": read(t, certs+"/node-etcd.key"),
	}}, metav1.CreateOptions{})
	require.NoError(t, err)
	require.NoError(t, m.do(m.install(t, `
replicas: 1
etcd: {host: `+host+`, tlsSecret: etcd-certs, clientCASecret: etcd-certs}
extraArgs: [--data-shards=1, --etcd-operators=root=kamaji, "--listen-etcd-namespaces=leases=:2381", --access-log=/logs/access.log]
extraPorts: [{name: leases, port: 2381}]
sqs: {enabled: true}
extraVolumes: [{name: logs, persistentVolumeClaim: {claimName: logs}}]
extraVolumeMounts: [{name: logs, mountPath: /logs}]
`)))
	c := newCaller(m)
	m.exec("flotilla-0", "namespace", "create", "--tenant", "acme", "leases")
	require.FileExists(t, filepath.Join(m.claim("logs"), "access.log"))
	service, err := m.CoreV1().Services(namespace).Get(t.Context(), "flotilla", metav1.GetOptions{})
	require.NoError(t, err)
	url := func(name, path string) string {
		port := service.Spec.Ports[slices.IndexFunc(service.Spec.Ports, func(p corev1.ServicePort) bool { return p.Name == name })]
		return fmt.Sprintf("https://%s:%s%s", host, m.ports[fmt.Sprint(port.Port)], path)
	}

	response, _, err := c.call(http.MethodPost, url("sqs", "/"), "")
	require.NoError(t, err)
	require.NotEmpty(t, response.Header.Get("X-Amzn-Requestid"))

	id := strings.Split(c.key, "_")[1]
	cert("client", id)
	client, err := tls.LoadX509KeyPair(certs+"/client-"+id+".crt", certs+"/client-"+id+".key")
	require.NoError(t, err)
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM(read(t, certs+"/ca.crt")))
	controlPlane := &http.Client{Transport: &http.Transport{
		DialContext: m.dns.dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{client}},
	}}
	for _, port := range []string{"etcd", "leases"} {
		response, err := controlPlane.Post(url(port, "/v3/kv/put"), "application/json", strings.NewReader(`{"key": "YQ=="}`))
		require.NoError(t, err, port)
		require.NoError(t, response.Body.Close())
		require.Equal(t, http.StatusOK, response.StatusCode, port)
	}
}

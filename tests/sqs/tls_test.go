package sqs

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

func TestFailedTLSHandshakesAreLogged(t *testing.T) {
	t.Parallel()
	address := process.FreeAddress(t)
	c := process.NewCluster(t, 1, "--cert-dir", process.Certificates(t, 1), "--listen-sqs", address)
	distrustful := tls.Dialer{Config: &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}}
	for port, url := range map[string]string{"sqs": address, "api": c.APIURLs(0)[0], "etcd": c.EtcdEndpoints()[0], "ops": c.OpsURL(0)} {
		_, err := distrustful.DialContext(t.Context(), "tcp", strings.TrimPrefix(url, "https://"))
		require.ErrorContains(t, err, "certificate")
		c.Nodes[0].WaitOutput(t, "port="+port+" client=127.0.0.1:")
	}
}

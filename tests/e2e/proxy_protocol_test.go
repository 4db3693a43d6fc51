package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

const balancerIP, allowedIP, excludedIP = "127.0.0.2", "127.0.0.3", "127.0.0.4"

// balance runs HAProxy with the manual's configuration in front of a port, and returns its URL.
func balance(t *testing.T, nodeURL, option string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/operate/load-balancers.md")
	require.NoError(t, err)
	_, config, _ := strings.Cut(string(page), "```haproxy\n")
	config, _, _ = strings.Cut(config, "```")
	home, address := process.NewHome(t), process.FreeAddress(t)
	writeIn(t, home, "haproxy.cfg", "global\n  maxconn 100\n"+strings.NewReplacer(
		"bind :7700", "bind "+address, "n1.example.com:7700", strings.TrimPrefix(nodeURL, "https://"), "send-proxy-v2", option+" source "+balancerIP,
	).Replace(config))
	(&realProxy{command: []string{integration.Installed(t, "haproxy"), "-f", "haproxy.cfg"}}).start(t, home)
	require.Eventually(t, func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	}, time.Minute, 10*time.Millisecond)
	return "https://" + address
}

func TestIntegrationIPAllowListWorksBehindATCPLoadBalancer(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	namespacePort := process.FreeAddress(t)
	c := process.NewCluster(t, 1, "--data-shards", "1", "--cert-dir", process.Certificates(t, 1), "--listen-etcd-namespaces", "default="+namespacePort,
		"--proxy-protocol-from", balancerIP, "--proxy-protocol-ports", "api,etcd,ops")
	call := func(from, method, url, body string) string {
		request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
		require.NoError(t, err)
		request.Header = http.Header{"Authorization": {"Bearer " + c.Info.APIKey}, "Content-Type": {"application/json"}, "X-Forwarded-For": {allowedIP}}
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		response, err := (&http.Transport{DialContext: dialer.DialContext, TLSClientConfig: c.TLS, DisableKeepAlives: true}).RoundTrip(request)
		if err != nil {
			return "no response: " + err.Error()
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return fmt.Sprintf("%d %s", response.StatusCode, text)
	}
	require.Regexp(t, "^200", call(allowedIP, "POST", c.Info.APIURL+"/flotilla.v1.SettingsService/SetAllowList", `{"ranges": ["`+allowedIP+`", "`+balancerIP+`"]}`))

	for _, option := range []string{"send-proxy", "send-proxy-v2"} {
		for port, path := range map[string]string{c.Info.APIURL: "/flotilla.v1.KVService/Put", c.Info.EtcdURL: "/v3/kv/put", namespacePort: "/v3/kv/put"} {
			url := balance(t, port, option) + path
			require.Regexp(t, "^200", call(allowedIP, "POST", url, `{"key": "aw=="}`))
			require.Regexp(t, "^403 .*"+excludedIP, call(excludedIP, "POST", url, `{"key": "aw=="}`))
		}
		require.Regexp(t, "^200", call(allowedIP, "GET", balance(t, c.OpsURL(0), option)+"/healthz", ""))
	}

	const warning = "without a valid PROXY protocol header"
	require.NotContains(t, c.Nodes[0].Output(), warning, "health checks are not errors")
	require.Regexp(t, "^no response", call(excludedIP, "GET", balance(t, c.Info.APIURL, "")+"/v1/kv/k", ""))
	c.Nodes[0].Stop(t)
	require.Contains(t, c.Nodes[0].Output(), warning)
}

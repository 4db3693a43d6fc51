package monitoring

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// With the configuration from the manual, Prometheus scrapes a service instance for as long as the instance is registered.
func TestIntegrationPrometheusDiscovery(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	node, dir := process.Dev(t), t.TempDir()
	exporter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprintln(w, "orders_total 7") }))
	defer exporter.Close()
	address, _ := exporter.Listener.Addr().(*net.TCPAddr)
	registry := node.Client(t).Namespace("default").Registry
	orders, err := registry.Register(t.Context(), flotilla.Instance{
		Service: "orders", Address: "127.0.0.1", Port: address.Port, Zone: "a", Version: "1.2", Metadata: map[string]string{"team": "shop", "größe/max": "\"\n"},
	}, nil)
	require.NoError(t, err)
	_, err = registry.Register(t.Context(), flotilla.Instance{Service: "portless", Address: "127.0.0.1"}, nil)
	require.NoError(t, err)

	shown := regexp.MustCompile("(?s)```yaml\n(scrape_configs:.*?)```").FindStringSubmatch(read(t, "../../docs/use/services.md"))
	write(t, dir, "flotilla.key", node.Info.APIKey)
	p := runPrometheus(t, write(t, dir, "prometheus.yaml",
		"global: {scrape_interval: 1s}\n"+strings.NewReplacer("http://127.0.0.1:7700", node.Info.APIURL, "15s", "1s").Replace(shown[1])))
	eventually := func(expr string) {
		t.Helper()
		require.Eventually(t, func() bool { return p.has(expr)() == nil }, 2*time.Minute, 100*time.Millisecond, expr)
	}
	eventually(`orders_total{service="orders", zone="a", version="1.2", team="shop"} == 7`)
	eventually(`count(up) == 1`)
	require.NoError(t, orders.Deregister(t.Context()))
	eventually(`absent(up)`)
}

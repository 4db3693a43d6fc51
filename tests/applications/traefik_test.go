//go:build linux

package applications

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/flotillakv/flotilla/tests/process"
)

const traefikSettings = `
global: {checkNewVersion: false, sendAnonymousUsage: false}
log: {level: INFO, noColor: true}
entryPoints:
  web: {address: %q}
`

// traefik is a Traefik proxy that reads its routes from Flotilla and watches them for changes.
type traefik struct {
	*daemon
	login   *login
	address string
	route   int // the number of the path that Traefik should currently serve
}

func startTraefik(t *testing.T, c *cluster) *traefik {
	t.Helper()
	backend := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(backend.Close)
	c.put(t, "traefik/http/services/shop/loadbalancer/servers/0/url", backend.URL)
	c.put(t, "traefik/http/routers/shop/rule", "Path(`/0`)")
	c.put(t, "traefik/http/routers/shop/service", "shop")
	dir := t.TempDir()
	p := &traefik{login: newLogin(t, c, "traefik", dir), address: process.FreeAddress(t), daemon: newDaemon(t, "traefik", dir)}
	p.restart(t)
	return p
}

func (p *traefik) restart(t *testing.T) {
	t.Helper()
	p.stop(syscall.SIGTERM)
	path := filepath.Join(p.dir, "traefik.yml")
	writeFile(t, path, fmt.Sprintf(traefikSettings, p.address)+p.login.settings(t, "Traefik"))
	p.start(t, "traefik", "--configFile="+path)
	p.awaitRoute(t)
}

func (p *traefik) requireNewRoute(t *testing.T, n int) {
	t.Helper()
	p.login.cluster.put(t, "traefik/http/routers/shop/rule", fmt.Sprintf("Path(`/%d`)", n))
	p.route = n
	p.awaitRoute(t)
}

func (p *traefik) awaitRoute(t *testing.T) {
	t.Helper()
	await(t, changeTimeout, "Traefik to serve the route", func() error {
		return request(http.MethodGet, fmt.Sprintf("http://%s/%d", p.address, p.route), "")
	})
}

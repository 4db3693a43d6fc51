package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// A realProxy is HAProxy or nginx, configured by the manual's template.
type realProxy struct {
	// The files field holds the command-line arguments that name the template and its output file. The reload field holds the arguments
	// that set the commands for validating and reloading the proxy's configuration.
	files, reload []string
	command       []string
	// reloads returns the proxy's own reload count, or -1 while old workers are still running.
	reloads func() int
}

func manualTemplate(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/use/templates.md")
	require.NoError(t, err)
	_, rest, found := strings.Cut(string(page), "```gotmpl\n# "+name+"\n")
	require.True(t, found, name)
	text, _, _ := strings.Cut(rest, "```")
	return text
}

func newHAProxy(t *testing.T, home *process.Home, address string) realProxy {
	t.Helper()
	program, master := integration.Installed(t, "haproxy"), process.FreeAddress(t)
	writeIn(t, home, "in", "global\n  maxconn 100\n"+strings.Replace(manualTemplate(t, "haproxy.cfg.tmpl"), "127.0.0.1:8000", address, 1))
	masterLine := regexp.MustCompile(`master +(\d+)`)
	return realProxy{
		files:   []string{"in:haproxy.cfg"},
		reload:  []string{"--check", program + " -c -f {}", "--signal", "USR2", "--pid-file", "pid"},
		command: []string{program, "-W", "-f", "haproxy.cfg", "-p", "pid", "-S", master},
		reloads: func() (count int) {
			conn, err := net.Dial("tcp", master)
			if err != nil {
				return -1
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(2 * time.Second)) // the master may not respond during a reload, so the caller retries
			fmt.Fprint(conn, "show proc; quit\n")
			answer, _ := io.ReadAll(conn)
			found := masterLine.FindSubmatch(answer)
			if found == nil || strings.Count(string(answer), " worker ") != 1 {
				return -1
			}
			_, _ = fmt.Sscan(string(found[1]), &count)
			return count
		},
	}
}

// nginxConfig returns a configuration with the given HTTP directives, which keeps all of nginx's files in its working directory.
func nginxConfig(directives string) string {
	return `daemon off; pid pid; error_log proxy.log notice; events {}
http {
access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
` + directives + "\n}"
}

func newNginx(t *testing.T, home *process.Home, address string) realProxy {
	t.Helper()
	nginx := []string{integration.Installed(t, "nginx"), "-p", home.Dir, "-c", "nginx.conf", "-e", "stderr"}
	writeIn(t, home, "in", manualTemplate(t, "orders.conf.tmpl"))
	writeIn(t, home, "nginx.conf", nginxConfig(`include orders.conf;
server { listen `+address+`; location / { proxy_pass http://orders; proxy_next_upstream off; } }`))
	line := strings.Join(nginx, " ")
	return realProxy{
		files: []string{"in:orders.conf"}, reload: []string{"--reload", line + " -t && " + line + " -s reload"}, command: nginx,
		reloads: func() int {
			log := textIn(home, "proxy.log")
			count := strings.Count(log, ": reconfiguring")
			if strings.Count(log, "start worker process ") != count+1 || strings.Count(log, "exited with code 0") != count {
				return -1
			}
			return count
		},
	}
}

func (p *realProxy) start(t *testing.T, home *process.Home) {
	t.Helper()
	output, err := os.Create(filepath.Join(home.Dir, "proxy.out"))
	require.NoError(t, err)
	defer output.Close()
	cmd := exec.Command(p.command[0], p.command[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = home.Dir, output, output, &syscall.SysProcAttr{}
	process.EndWithTest(cmd)
	cmd.SysProcAttr.Setpgid = true
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // also kills its workers
		_ = cmd.Wait()
		if t.Failed() {
			t.Log(textIn(home, "proxy.out"), textIn(home, "proxy.log"))
		}
	})
}

// An orderServer is a service instance behind the proxy.
type orderServer struct {
	server       *httptest.Server
	registration *flotilla.Registration
	served       atomic.Int64
}

func (s *orderServer) register(t *testing.T, registry *flotilla.Registry) *flotilla.Registration {
	t.Helper()
	at := netip.MustParseAddrPort(s.server.Listener.Addr().String())
	registration, err := registry.Register(t.Context(), flotilla.Instance{Service: "orders", Address: at.Addr().String(), Port: int(at.Port())}, &flotilla.RegisterOptions{TTL: time.Hour})
	require.NoError(t, err)
	return registration
}

func startOrderServer(t *testing.T, registry *flotilla.Registry) *orderServer {
	t.Helper()
	s := &orderServer{}
	s.server = httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.served.Add(1) }))
	t.Cleanup(s.server.Close)
	s.registration = s.register(t, registry)
	return s
}

// keepCalling sends requests until stop is called. Each uses a new connection and is never retried.
func keepCalling(t *testing.T, url string) (stop func() (requests int, failures []string)) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	var callers sync.WaitGroup
	var mu sync.Mutex
	var requests int
	var failures []string
	for range 4 {
		callers.Go(func() {
			pace := time.NewTicker(5 * time.Millisecond) // leaves ports and CPU for other tests
			defer pace.Stop()
			for ; ctx.Err() == nil; <-pace.C {
				response, err := client.Get(url)
				if err == nil {
					if response.Body.Close(); response.StatusCode != http.StatusOK {
						err = fmt.Errorf("status %d", response.StatusCode)
					}
				}
				mu.Lock()
				if requests++; err != nil {
					failures = append(failures, err.Error())
				}
				mu.Unlock()
			}
		})
	}
	t.Cleanup(callers.Wait)
	return func() (int, []string) {
		cancel()
		callers.Wait()
		return requests, failures
	}
}

// Service instances are replaced under load, and each closes its port once the proxy stops using it. The proxy must reload exactly once
// per change to the address list, and not for updates that leave the list unchanged.
func TestIntegrationNoRequestFailsWhenATemplateChangeReloadsAProxy(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	for name, newProxy := range map[string]func(*testing.T, *process.Home, string) realProxy{"HAProxy": newHAProxy, "nginx": newNginx} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			home, address := process.NewHome(t), process.FreeAddress(t)
			proxy := newProxy(t, home, address)
			api := process.FreeAddress(t)
			node := home.Dev(t, t.TempDir(), "--listen-api", api)
			registry, ctx := node.Client(t).Namespace("default").Registry, t.Context()
			old := startOrderServer(t, registry)
			first := home.Run(t, append([]string{"template", "--once"}, proxy.files...)...)
			require.Zero(t, first.Code, first.Stderr)
			proxy.start(t, home)
			reloads := 0
			settled := func(more int) {
				t.Helper()
				reloads += more
				require.Eventually(t, func() bool { return proxy.reloads() == reloads }, time.Minute, 10*time.Millisecond, "%d reloads", reloads)
			}
			settled(0)
			template := home.Launch(t, append(append([]string{"template", "--quiet-time", "20ms"}, proxy.files...), proxy.reload...)...)
			stop := keepCalling(t, "http://"+address)
			replace := func() {
				next := startOrderServer(t, registry)
				settled(1)
				require.Eventually(t, func() bool { return next.served.Load() >= 10 }, time.Minute, 5*time.Millisecond)
				require.NoError(t, old.registration.Deregister(ctx))
				settled(1)
				old.server.Close()
				old = next
			}
			for range 3 {
				replace()
				require.NoError(t, old.registration.SetHealth(ctx, flotilla.HealthWarning, "still used"))
				again := old.register(t, registry) // registers with a new ID, as after a restart
				require.NoError(t, old.registration.Deregister(ctx))
				old.registration = again
			}

			require.NoError(t, old.registration.SetHealth(ctx, flotilla.HealthCritical, "the last one"))
			template.Await(t, "keeps the last instances")
			require.NoError(t, old.registration.SetHealth(ctx, flotilla.HealthPassing, ""))
			template.Await(t, "is up to date")
			node.Kill(t)
			template.Await(t, "interrupted, retrying")
			node.Start(t, "--listen-api", api)
			template.Await(t, "resumed after")
			replace()

			require.Zero(t, template.End(t))
			requests, failures := stop()
			require.Empty(t, failures)
			settled(0)
			t.Logf("%d requests, none failed; %d reloads for %d changes of the list", requests, proxy.reloads(), reloads)
		})
	}
}

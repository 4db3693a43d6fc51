package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestHelmReleaseLifecycle takes a Helm release through its whole lifecycle while a client writes.
func TestHelmReleaseLifecycle(t *testing.T) {
	t.Parallel()
	m := startMachines(t, "a", "b", "c", "a", "b")
	values := func(more string) string {
		return "extraArgs: [--data-shards=4]\nbackup: {to: /backups, existingClaim: shared, every: 1m}\n" + more
	}

	t.Log("install: a pod without peers passes its liveness probe, and reports which peers it waits for")
	require.NoError(t, m.install(t, values(""))())
	set, err := m.AppsV1().StatefulSets(namespace).Get(t.Context(), "flotilla", metav1.GetOptions{})
	require.NoError(t, err)
	alone := m.run(podOf("flotilla-0", set.Spec.Template, "data"), 0)
	probes := alone.object.Spec.Containers[0]
	until(t, "the pod says what it waits for", func() bool {
		ready, reason := m.ask(alone, probes.ReadinessProbe)
		require.False(t, ready)
		return strings.Contains(reason, "flotilla-2.flotilla-nodes.harbor.svc.cluster.local")
	})
	until(t, "the pod has started and lives", func() bool {
		started, _ := m.ask(alone, probes.StartupProbe)
		lives, _ := m.ask(alone, probes.LivenessProbe)
		return started && lives
	})
	require.Zero(t, alone.end(t, syscall.SIGTERM))
	m.forget(alone)
	m.settle()
	c := newCaller(m)
	c.whole(3)
	cluster := c.status("flotilla-0").ClusterID
	stop := c.write()

	t.Log("a pod comes back with its volume")
	was := c.status("flotilla-1").NodeID
	m.delete(syscall.SIGTERM, "flotilla-1")
	m.settle()
	require.Equal(t, was, c.status("flotilla-1").NodeID)
	c.whole(3)

	t.Log("a pod that has lost its volume is not ready before it has its replicas again")
	m.exec("flotilla-1", "placement", "pause")
	m.delete(syscall.SIGKILL, "flotilla-0")
	require.NoError(t, os.RemoveAll(m.claim("data-flotilla-0")))
	until(t, "the pod waits for its replicas", func() bool {
		require.False(t, m.reconcile(), "it is ready without replicas")
		return strings.Contains(m.pods["flotilla-0"].reason, "lacks a replica")
	})
	m.exec("flotilla-1", "placement", "resume")
	m.settle()

	t.Log("so all volumes can be lost, each as soon as the disruption budget allows")
	for _, name := range []string{"flotilla-1", "flotilla-2"} {
		m.delete(syscall.SIGTERM, name)
		require.NoError(t, os.RemoveAll(m.claim("data-"+name)))
		m.settle()
	}
	c.whole(3)

	t.Log("an upgrade restarts the pods one by one")
	before := m.pods["flotilla-0"]
	require.NoError(t, m.do(m.upgrade(t, values("image: {tag: next}"))))
	require.NotSame(t, before, m.pods["flotilla-0"])
	require.Empty(t, m.jobs)
	c.whole(3)

	t.Log("a new certificate, and two more pods, restart nothing")
	before, old := m.pods["flotilla-0"], m.secret(t, "flotilla-tls")["tls.crt"]
	sized := func(replicas int) string {
		return values(fmt.Sprintf("image: {tag: next}\ntls: {helm: {generation: 2}}\nreplicas: %d", replicas))
	}
	require.NoError(t, m.do(m.upgrade(t, sized(5))), m.jobs)
	require.NotEqual(t, old, m.secret(t, "flotilla-tls")["tls.crt"])
	renewed, _ := pem.Decode(m.secret(t, "flotilla-tls")["tls.crt"])
	until(t, "the node shows the new certificate", func() bool {
		response, _, err := c.call(http.MethodGet, c.ops("flotilla-0")+"/healthz", "")
		return err == nil && slices.Equal(renewed.Bytes, response.TLS.PeerCertificates[0].Raw)
	})
	require.Same(t, before, m.pods["flotilla-0"])
	c.whole(5)

	t.Log("scale from five pods to three while the two removed pods hold a shard's quorum")
	c.gather("flotilla-3", "flotilla-4")
	require.NoError(t, m.do(m.upgrade(t, sized(3))), m.jobs)
	c.whole(3)

	t.Log("the volumes that are left over are used again")
	require.FileExists(t, m.claim("data-flotilla-4")+"/identity.json")
	require.NoError(t, m.do(m.upgrade(t, sized(5))), m.jobs)
	c.whole(5)
	c.gather("flotilla-3", "flotilla-4")

	t.Log("a rollback to three drains too")
	require.NoError(t, m.do(m.rollback(t)), m.jobs)
	c.whole(3)
	stop()

	t.Log("an install after an uninstall finds the cluster on the volumes")
	require.NoError(t, m.uninstall(t)())
	m.settle()
	require.Empty(t, m.pods)
	require.NoError(t, m.do(m.install(t, values(""))))
	require.Contains(t, m.exec("flotilla-2", "tenant", "list"), "acme")
	require.Equal(t, cluster, c.status("flotilla-0").ClusterID)
	c.readBack()

	until(t, "there is a backup", func() (found bool) {
		_ = filepath.WalkDir(m.claim("shared"), func(path string, _ fs.DirEntry, _ error) error {
			found = found || filepath.Base(path) == "manifest.json"
			return nil
		})
		return found
	})
}

func TestScaleDownIsRejectedIfItRemovesTheLastNodeOfAZone(t *testing.T) {
	t.Parallel()
	m := startMachines(t, "a", "a", "b", "b", "c")
	values := "extraArgs: [--data-shards=1]\n"
	require.NoError(t, m.do(m.install(t, values+"replicas: 5")))
	c := newCaller(m)
	c.whole(5)

	require.ErrorContains(t, m.do(m.upgrade(t, values+"replicas: 3")), "pre-upgrade hooks failed")
	require.Contains(t, m.jobs, `last node of zone "c"`)
	require.Len(t, m.pods, 5)
	require.NotContains(t, m.exec("flotilla-0", "placement", "operations"), "drain")

	require.NoError(t, m.do(m.upgrade(t, values+"replicas: 3\nscaling: {fewerZones: true}")), m.jobs)
	c.whole(3)
}

func TestInstallationWithoutZonesScalesUp(t *testing.T) {
	t.Parallel()
	m := startMachines(t, "", "", "")
	values := "extraArgs: [--data-shards=1]\n"
	require.NoError(t, m.do(m.install(t, values+"replicas: 1")))
	c := newCaller(m)
	stop := c.write()
	c.progress()
	require.NoError(t, m.do(m.upgrade(t, values+"replicas: 3")), m.jobs)
	c.whole(3)
	stop()
	c.readBack()
}

func TestUserProvidedSecretsAreUsed(t *testing.T) {
	t.Parallel()
	m := startMachines(t, "a")
	certs := t.TempDir()
	for _, args := range [][]string{{"ca"}, {"node", "own", "--host", "flotilla-0.flotilla-nodes.harbor.svc.cluster.local"}} {
		p := start(t, "cert", nil, flotilla, slices.Concat([]string{"cert"}, args, []string{"--dir", certs})...)
		require.Zero(t, p.wait(t))
	}
	for name, data := range map[string]map[string][]byte{
		"certificate": {"ca.crt": read(t, certs+"/ca.crt"), "tls.crt": read(t, certs+"/node-own.crt"), "tls.key": read(t, certs+"/node-own.key")},
		"credential":  {"token": []byte("flo_ada_" + strings.Repeat("a", 52))},
		"bucket":      {"AWS_ACCESS_KEY_ID": []byte("SHIPS"), "AWS_SECRET_ACCESS_KEY": []byte("secret"), "AWS_EC2_METADATA_DISABLED": []byte("true")},
	} {
		_, err := m.CoreV1().Secrets(namespace).Create(t.Context(), &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: data}, metav1.CreateOptions{})
		require.NoError(t, err)
	}
	var signed atomic.Bool
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Authorization"), "Credential=SHIPS/") {
			signed.Store(true)
		}
		w.WriteHeader(http.StatusForbidden)
	}))
	defer bucket.Close()

	require.NoError(t, m.do(m.install(t, `
replicas: 1
extraArgs: [--data-shards=1]
tls: {source: secret, existingSecret: certificate}
operator: {existingSecret: credential}
backup: {to: "s3://ships/kv?region=here&endpoint=`+bucket.URL+`", existingSecret: bucket, every: 1m}
`)))
	require.Contains(t, m.exec("flotilla-0", "operator", "list"), "ada")
	until(t, "the bucket gets a request signed with the Secret's access key", signed.Load)
}

// A caller is an application in the Kubernetes namespace, with the CA certificate and a tenant's API key.
type caller struct {
	*machines
	client *http.Client
	key    string

	mu sync.Mutex
	// The acknowledged field lists the keys whose writes succeeded. It is nil until the write method is called.
	acknowledged []string
}

func newCaller(m *machines) *caller {
	roots := x509.NewCertPool()
	require.True(m.t, roots.AppendCertsFromPEM(m.secret(m.t, "flotilla-tls")["ca.crt"]))
	return &caller{
		machines: m, key: regexp.MustCompile(`flk_\w+`).FindString(m.exec("flotilla-0", "tenant", "create", "acme")),
		client: &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
			DialContext: m.dns.dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13},
		}},
	}
}

func (c *caller) call(method, url, body string) (*http.Response, string, error) {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return nil, "", err
	}
	request.Header.Set("Authorization", "Bearer "+c.key)
	response, err := c.client.Do(request)
	if err != nil {
		return nil, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response, string(text), err
}

func (c *caller) ops(pod string) string {
	return fmt.Sprintf("https://%s.flotilla-nodes.%s.svc.cluster.local:%s", pod, namespace, c.ports["7703"])
}

func (c *caller) keyURL(key string) string {
	return fmt.Sprintf("https://flotilla.%s.svc.cluster.local:%s/v1/kv/%s", namespace, c.ports["7700"], key)
}

// write puts new keys through the Kubernetes Service until the returned function is called.
func (c *caller) write() (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	c.acknowledged = []string{}
	var writing sync.WaitGroup
	writing.Go(func() {
		pace := time.NewTicker(50 * time.Millisecond)
		defer pace.Stop()
		for i := 0; ctx.Err() == nil; i++ {
			key := fmt.Sprint("key-", i)
			if response, _, err := c.call(http.MethodPut, c.keyURL(key), key); err == nil && response.StatusCode/100 == 2 {
				c.mu.Lock()
				c.acknowledged = append(c.acknowledged, key)
				c.mu.Unlock()
			}
			<-pace.C
		}
	})
	return func() {
		cancel()
		writing.Wait()
	}
}

func (c *caller) written() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.acknowledged)
}

// The progress method waits until another write has succeeded.
func (c *caller) progress() {
	c.t.Helper()
	before := c.written()
	until(c.t, "a write is acknowledged", func() bool { return c.probe() && c.written() > before })
}

func (c *caller) readBack() {
	c.t.Helper()
	require.NotEmpty(c.t, c.acknowledged)
	for _, key := range c.acknowledged {
		until(c.t, key+" is read", func() bool {
			response, value, err := c.call(http.MethodGet, c.keyURL(key), "")
			if err != nil || response.StatusCode >= http.StatusTooManyRequests {
				return false
			}
			require.Equal(c.t, key, value, "an acknowledged write is lost")
			return true
		})
	}
	c.t.Logf("all %d acknowledged writes are there", len(c.acknowledged))
}

type status struct {
	NodeID     string `json:"node_id"`
	ClusterID  string `json:"cluster_id"`
	Nodes      []struct{ Name, Zone, State string }
	Placements []struct {
		Shard    int
		Replicas []replica
	}
}

type replica struct {
	Node    string `json:"node_name"`
	Removed bool   `json:"node_removed"`
	State   string
}

func (c *caller) status(pod string) (s status) {
	c.t.Helper()
	until(c.t, pod+" tells its status", func() bool {
		_, text, err := c.call(http.MethodGet, c.ops(pod)+"/status", "")
		return err == nil && json.Unmarshal([]byte(text), &s) == nil
	})
	return s
}

// The `whole` method waits until the cluster has exactly the given number of nodes, each in its machine's zone, and every shard has three
// voters. If the background writer is running, it also waits for another write.
func (c *caller) whole(nodes int) {
	c.t.Helper()
	require.Len(c.t, c.pods, nodes)
	var s status
	until(c.t, "the cluster is whole", func() bool {
		s = c.status("flotilla-0")
		whole := len(s.Nodes) == nodes && len(s.Placements) > 0
		for _, n := range s.Nodes {
			whole = whole && n.State == "active"
		}
		for _, shard := range s.Placements {
			whole = whole && len(shard.Replicas) == 3 && !slices.ContainsFunc(shard.Replicas, func(r replica) bool { return r.Removed || r.State != "voter" })
		}
		return whole
	})
	for i, n := range s.Nodes {
		require.Equal(c.t, c.zones[i], n.Zone, n.Name)
	}
	c.mu.Lock()
	writes := c.acknowledged != nil
	c.mu.Unlock()
	if writes {
		c.progress()
	}
}

// gather waits until a shard has voters on both pods, and requests replica moves if necessary.
func (c *caller) gather(first, second string) {
	c.t.Helper()
	until(c.t, "a shard depends on both pods", func() bool {
		for _, shard := range c.status("flotilla-0").Placements {
			if slices.Contains(shard.Replicas, replica{Node: first, State: "voter"}) && slices.Contains(shard.Replicas, replica{Node: second, State: "voter"}) {
				return true
			}
		}
		// Pod n is in the same zone as pod n-3. Errors are ignored, because a replica move is rejected if another move is in progress or
		// the replica has already moved.
		for to, from := range map[string]string{first: "flotilla-0", second: "flotilla-1"} {
			start(c.t, "move-replica", c.pods["flotilla-2"].env, flotilla, "placement", "move-replica", "2", from, to, "--yes", "--wait").wait(c.t)
		}
		return false
	})
}

package conformance

import (
	"crypto/rand"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/flotillakv/flotilla/tests/process"
)

// TestControlPlaneOfK3s runs an agentless k3s server with the manual's settings. A second server starts with an empty
// directory, and must load the first server's CAs and objects from Flotilla.
func TestControlPlaneOfK3s(t *testing.T) {
	if _, err := exec.LookPath("k3s"); err != nil || os.Getenv("FLOTILLA_CONTROL_PLANE_TESTS") == "" {
		t.Skip("it needs k3s and kubectl: put them on the PATH, and run `make test-control-plane`")
	}
	s := startSecured(t)
	id := strings.Split(s.run(t, "tenant", "create", "blue"), "_")[1]
	s.run(t, "cert", "client", id)
	page, err := os.ReadFile("../../docs/migrate/kubernetes.md")
	require.NoError(t, err)
	ca, cert, key := s.files(id)
	config := strings.NewReplacer(
		"https://etcd.example.com:2379", s.main, "/etc/flotilla/ca.crt", ca, "/etc/flotilla/client.crt", cert, "/etc/flotilla/client.key", key,
	).Replace(regexp.MustCompile("datastore-endpoint:[^`]*").FindString(string(page))) + "token: " + rand.Text() + "\n"

	var authority []byte
	t.Run("first", func(t *testing.T) {
		k := startK3s(t, config)
		k.await(t, "create", "configmap", "tried", "--from-literal", "by=first")
		k.await(t, "get", "serviceaccount", "default") // a controller creates it after winning its election
		authority = k.authority(t)
	})
	for _, prefix := range []string{"/bootstrap/", "/registry/configmaps/default/tried", "/registry/leases/kube-system/kube-controller-manager"} {
		got, err := s.connect(t, s.main, id).Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		require.NoError(t, err)
		require.EqualValues(t, 1, got.Count, prefix)
	}
	t.Run("second", func(t *testing.T) {
		k := startK3s(t, config)
		require.Equal(t, "first", k.await(t, "get", "configmap", "tried", "-o", "jsonpath={.data.by}"))
		require.Equal(t, authority, k.authority(t))
	})
}

// k3s is a server that runs until its test ends.
type k3s struct {
	dir   string
	ended chan struct{}
}

func startK3s(t *testing.T, config string) k3s {
	t.Helper()
	dir := t.TempDir()
	k := k3s{dir, make(chan struct{})}
	require.NoError(t, os.WriteFile(dir+"/config.yaml", []byte(config), 0o600))
	port := func() string {
		_, port, err := net.SplitHostPort(process.FreeAddress(t))
		require.NoError(t, err)
		return port
	}
	log, err := os.Create(dir + "/log")
	require.NoError(t, err)
	cmd := k.command("k3s", "server", "--config", dir+"/config.yaml", "--data-dir", dir+"/data", "--write-kubeconfig", dir+"/kubeconfig",
		"--rootless", // otherwise k3s writes to /etc/rancher
		"--disable-agent", "--disable-cloud-controller", "--disable-helm-controller", "--egress-selector-mode", "disabled", "--node-name", "localhost",
		"--node-ip", "127.0.0.1", "--bind-address", "127.0.0.1", "--advertise-address", "127.0.0.1",
		"--https-listen-port", port(), "--apiserver-port", port(), "--lb-server-port", port(),
		"--kube-apiserver-arg", "endpoint-reconciler-type=none", "--kube-scheduler-arg", "secure-port=0", "--kube-controller-manager-arg", "secure-port=0",
		"--kube-controller-manager-arg", "flex-volume-plugin-dir="+dir+"/volumes", "--disable", "servicelb")
	cmd.Stdout, cmd.Stderr = log, log
	process.EndWithTest(cmd)
	require.NoError(t, cmd.Start())
	go func() {
		_ = cmd.Wait()
		close(k.ended)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-k.ended
		_ = log.Close()
		if output, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("%s", output)
		}
	})
	return k
}

func (k k3s) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + k.dir, "K3S_DATA_DIR=" + filepath.Join(k.dir, "data")}
	return cmd
}

// await runs kubectl until it succeeds, and returns its output.
func (k k3s) await(t *testing.T, args ...string) string {
	t.Helper()
	for late := time.After(3 * time.Minute); ; {
		_, err := os.Stat(k.dir + "/kubeconfig") // without this file, kubectl would connect to a default address
		if err == nil {
			var output []byte
			if output, err = k.command("kubectl", append([]string{"--kubeconfig", k.dir + "/kubeconfig"}, args...)...).Output(); err == nil {
				return string(output)
			}
		}
		select {
		case <-k.ended:
			t.Fatal("k3s has ended")
		case <-late:
			t.Fatalf("kubectl %v: %v", args, err)
		case <-time.After(time.Second):
		}
	}
}

func (k k3s) authority(t *testing.T) []byte {
	t.Helper()
	data, err := os.ReadFile(k.dir + "/data/server/tls/server-ca.crt")
	require.NoError(t, err)
	return data
}

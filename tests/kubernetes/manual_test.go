package kubernetes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	helm "helm.sh/helm/v4/pkg/cmd"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/component-base/cli"
	kubectl "k8s.io/kubectl/pkg/cmd"
)

// asClient is an environment variable that makes the test binary act as helm or kubectl.
const asClient = "TEST_AS_CLIENT"

// clients defines helm and kubectl for a shell. There is no kubelet, so `kubectl exec` runs its command in that shell, which must have the
// pod's environment.
const clients = `helm() { ` + asClient + `=helm "$TEST_BINARY" "$@"; }
kubectl() { if [ "$3 $4 $5" = "exec flotilla-0 --" ]; then "${@:6}"; else ` + asClient + `=kubectl "$TEST_BINARY" "$@"; fi; }
`

func runClient(name string) int {
	if name == "kubectl" {
		return cli.Run(kubectl.NewDefaultKubectlCommand())
	}
	command, err := helm.NewRootCmd(os.Stdout, os.Args[1:], helm.SetupLogging)
	if err != nil {
		panic(err)
	}
	if command.Execute() != nil {
		return 1
	}
	return 0
}

func TestCommandsInTheHelmGuideWork(t *testing.T) {
	t.Parallel()
	m := startMachines(t, "a", "b", "c")
	chart, err := filepath.Abs(chartDir)
	require.NoError(t, err)
	var commands string
	for _, block := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```$").FindAllSubmatch(read(t, "../../docs/operate/helm.md"), -1) {
		commands += string(block[1])
	}
	install, more, _ := strings.Cut(strings.NewReplacer(
		"\\\n", "", "-n flotilla", "-n "+namespace, "ops/deploy/helm/flotilla", chart, "/var/lib/flotilla", m.claim("data-flotilla-0"),
	).Replace(commands), "\n")
	env := []string{"PATH=" + filepath.Dir(flotilla) + ":" + os.Getenv("PATH"), "TEST_BINARY=" + apiServer, "KUBECONFIG=" + m.proxy(t)}

	shell := start(t, install, env, "bash", "-ec", clients+install)
	until(t, "helm install has ended", func() bool {
		if m.reconcile() && len(m.pods) > 0 {
			m.reportReady()
		}
		return !shell.running()
	})
	require.Zero(t, shell.wait(t))
	require.Len(t, m.pods, 3)

	shell = start(t, more, slices.Concat(env, m.pods["flotilla-0"].env), "bash", "-eo", "pipefail", "-c", clients+more)
	require.Zero(t, shell.wait(t))
	require.Contains(t, shell.output(), "flotilla-2")
	require.Equal(t, m.secret(t, "flotilla-tls")["ca.crt"], read(t, filepath.Join(shell.cmd.Dir, "ca.crt")))

	t.Log("the pods use the recovered owner credential")
	require.NoError(t, m.do(m.upgradeReusingValues(t, "operator: {existingSecret: owner}")))
	require.Contains(t, m.exec("flotilla-0", "tenant", "list"), "acme")
}

// proxy returns the path of a kubeconfig for a proxy to the server. The proxy reports the version that this build of the server lacks.
func (s *server) proxy(t *testing.T) string {
	t.Helper()
	config, err := s.flags().ToRESTConfig()
	require.NoError(t, err)
	target, err := url.Parse(config.Host)
	require.NoError(t, err)
	forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }}
	forward.Transport, err = rest.TransportFor(config)
	require.NoError(t, err)
	mux := http.NewServeMux()
	mux.Handle("/", forward)
	mux.HandleFunc("/version", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, `{"major": "1", "minor": "37", "gitVersion": "v1.37.3"}`)
	})
	proxy := httptest.NewServer(mux)
	t.Cleanup(proxy.Close)

	path := filepath.Join(t.TempDir(), "kubeconfig")
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, `
current-context: test
contexts: [{name: test, context: {cluster: test}}]
clusters: [{name: test, cluster: {server: %q}}]
`, proxy.URL), 0o600))
	return path
}

// reportReady sets the status that the StatefulSet controller reports when all pods are up to date and ready.
func (m *machines) reportReady() {
	sets := m.AppsV1().StatefulSets(namespace)
	set, err := sets.Get(m.t.Context(), "flotilla", metav1.GetOptions{})
	require.NoError(m.t, err)
	count := *set.Spec.Replicas
	set.Status = appsv1.StatefulSetStatus{
		ObservedGeneration: set.Generation, Replicas: count, ReadyReplicas: count, AvailableReplicas: count, CurrentReplicas: count, UpdatedReplicas: count,
	}
	_, err = sets.UpdateStatus(m.t.Context(), set, metav1.UpdateOptions{})
	require.NoError(m.t, err)
}

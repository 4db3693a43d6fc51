package kubernetes

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/dynamic"
	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"
)

// A server is a kube-apiserver with a namespace that enforces the restricted level of Pod Security.
type server struct {
	*clientset.Clientset
	dynamic *dynamic.DynamicClient
	// The flags function returns new Helm connection settings with an empty discovery cache.
	flags func() *genericclioptions.ConfigFlags
}

const namespace = "harbor"

// A store is a Flotilla node for a kube-apiserver.
type store struct {
	*process
	dataDir string
	EtcdURL string `json:"etcd_url"`
}

func startStore(t *testing.T, env []string, flags ...string) *store {
	t.Helper()
	s := &store{dataDir: t.TempDir()}
	s.process = start(t, "the API server's store", env, flotilla, append([]string{
		"dev", "--data-dir", s.dataDir, "--listen-api", "127.0.0.1:0", "--listen-ops", "127.0.0.1:0", "--listen-etcd", "127.0.0.1:0",
	}, flags...)...)
	until(t, "the store is ready", func() bool {
		require.True(t, s.running())
		return strings.Contains(s.output(), "flotilla is ready")
	})
	require.NoError(t, json.Unmarshal(read(t, s.dataDir+"/dev.json"), s))
	return s
}

func startServer(t *testing.T) *server {
	t.Helper()
	return startServerOn(t, startStore(t, nil))
}

func startServerOn(t *testing.T, store *store, flags ...string) *server {
	t.Helper()
	dir, token := t.TempDir(), rand.Text()
	file := func(name string, data []byte) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
		return filepath.Join(dir, name)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.MarshalECPrivateKey(key)
	require.NoError(t, err)
	keyFile, port := file("key", pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})), freePorts(t, 1)[0]
	api := start(t, "kube-apiserver", []string{asAPIServer + "=1"}, apiServer, append([]string{
		"--etcd-servers", store.EtcdURL, "--cert-dir", dir,
		"--bind-address", "127.0.0.1", "--advertise-address", "127.0.0.1", "--secure-port", port, "--endpoint-reconciler-type", "none",
		"--service-cluster-ip-range", "10.0.0.0/24", "--authorization-mode", "RBAC",
		"--token-auth-file", file("tokens", []byte(token+",admin,1,system:masters\n")),
		"--service-account-issuer", "https://issuer.invalid", "--service-account-key-file", keyFile, "--service-account-signing-key-file", keyFile,
	}, flags...)...)

	kubeconfig := file("kubeconfig", fmt.Appendf(nil, `
current-context: test
contexts: [{name: test, context: {cluster: test, user: test, namespace: %s}}]
clusters: [{name: test, cluster: {server: "https://127.0.0.1:%s", certificate-authority: apiserver.crt}}]
users: [{name: test, user: {token: %s}}]
`, namespace, port, token))
	s := &server{flags: func() *genericclioptions.ConfigFlags {
		flags := genericclioptions.NewConfigFlags(false)
		flags.KubeConfig, flags.CacheDir = &kubeconfig, new(t.TempDir())
		return flags.WithWrapConfigFn(func(c *rest.Config) *rest.Config {
			c.QPS = -1
			return c
		})
	}}
	// Clients cache the certificate file, so wait until the server presents that certificate before creating a client.
	until(t, "kube-apiserver serves", func() bool {
		require.True(t, api.running())
		conn, err := tls.Dial("tcp", "127.0.0.1:"+port, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // nothing is sent
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
	config, err := s.flags().ToRESTConfig()
	require.NoError(t, err)
	s.Clientset, s.dynamic = clientset.NewForConfigOrDie(config), dynamic.NewForConfigOrDie(config)
	until(t, "kube-apiserver is ready", func() bool {
		require.True(t, api.running())
		return s.RESTClient().Get().AbsPath("/readyz").Do(t.Context()).Error() == nil
	})

	_, err = s.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		Name: namespace, Labels: map[string]string{"pod-security.kubernetes.io/enforce": "restricted"},
	}}, metav1.CreateOptions{})
	require.NoError(t, err)
	s.addServiceAccount(t, "default")
	return s
}

func (s *server) addServiceAccount(t *testing.T, name string) {
	t.Helper()
	_, err := s.CoreV1().ServiceAccounts(namespace).Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
	require.NoError(t, err)
}

func (s *server) addStorageClass(t *testing.T, name string, isDefault bool) {
	t.Helper()
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: "example.com/disks"}
	if isDefault {
		class.Annotations = map[string]string{"storageclass.kubernetes.io/is-default-class": "true"}
	}
	_, err := s.StorageV1().StorageClasses().Create(t.Context(), class, metav1.CreateOptions{})
	require.NoError(t, err)
}

// define adds a custom resource definition, and waits until the server lists it.
func (s *server) define(t *testing.T, path string) {
	t.Helper()
	definition := &unstructured.Unstructured{}
	require.NoError(t, yaml.Unmarshal(read(t, path), definition))
	definitions := schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}
	_, err := s.dynamic.Resource(definitions).Create(t.Context(), definition, metav1.CreateOptions{})
	require.NoError(t, err)
	until(t, definition.GetName()+" is served", func() bool {
		mapper, err := s.flags().ToRESTMapper()
		require.NoError(t, err)
		_, err = mapper.KindFor(schema.ParseGroupResource(definition.GetName()).WithVersion("v1"))
		return err == nil
	})
}

func (s *server) secret(t *testing.T, name string) map[string][]byte {
	t.Helper()
	secret, err := s.CoreV1().Secrets(namespace).Get(t.Context(), name, metav1.GetOptions{})
	require.NoError(t, err)
	return secret.Data
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	return data
}

package conformance

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// secured is a TLS node with the settings in docs/migrate/kubernetes.md. The endpoint that a client uses selects its namespace. The
// "main" endpoint is an IP address, and selects the default namespace. The "events" endpoint uses the server name "localhost", and the
// "leases" endpoint uses a separate port. The client certificate "root" authenticates the first operator.
type secured struct {
	*process.Process
	certs                string
	main, events, leases string
}

func startSecured(t *testing.T) *secured {
	t.Helper()
	home := process.NewHome(t)
	s := &secured{Process: &process.Process{Home: home}, certs: filepath.Join(home.Dir, "certs")}
	s.run(t, "cert", "ca")
	s.run(t, "cert", "node", "etcd")
	s.run(t, "cert", "client", "root")
	leases := process.FreeAddress(t)
	s.Process = home.Dev(t, filepath.Join(home.Dir, "flotilla-data"),
		"--etcd-cert-file", s.certs+"/node-etcd.crt", "--etcd-key-file", s.certs+"/node-etcd.key", "--etcd-client-ca-file", s.certs+"/ca.crt",
		"--etcd-operators", "root=bootstrap", "--etcd-server-names", "events=localhost", "--listen-etcd-namespaces", "leases="+leases)
	s.main, s.events, s.leases = s.Info.EtcdURL, strings.Replace(s.Info.EtcdURL, "127.0.0.1", "localhost", 1), "https://"+leases
	return s
}

// run runs a CLI command and returns its output.
func (s *secured) run(t *testing.T, args ...string) string {
	t.Helper()
	result := s.Home.Run(t, args...)
	require.Zero(t, result.Code, result.Stderr)
	return strings.TrimSpace(result.Stdout)
}

// files returns the paths of the CA certificate and of a client's certificate and key.
func (s *secured) files(client string) (ca, cert, key string) {
	return s.certs + "/ca.crt", s.certs + "/client-" + client + ".crt", s.certs + "/client-" + client + ".key"
}

// TestEtcdctlManagesUsers runs the etcdctl user and role commands as an operator.
func TestEtcdctlManagesUsers(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	credential, err := os.ReadFile(s.Info.OperatorFile)
	require.NoError(t, err)
	ca, cert, key := s.files("root")
	root, byPassword := []string{"--cert", cert, "--key", key}, []string{"--user", "root:" + strings.TrimSpace(string(credential))}
	user := []string{"--user", "my_app:secret"}
	for _, step := range []struct {
		as                []string
		at, command, says string
	}{
		{root, s.main, "user add my_app:secret", "User my_app created"},
		{byPassword, s.main, "role add app", "Role app created"},
		{root, s.main, "role grant-permission app --prefix readwrite /app/", "Role app updated"},
		{root, s.main, "role grant-permission app read /app/one", "grant it with --prefix"},
		{root, s.main, "user grant-role my_app app", "Role app is granted to user my_app"},
		{root, s.main, "user get my_app --detail", "[/app/, /app0) (prefix /app/)"},
		{user, s.events, "put /app/event 1", "OK"},
		{user, s.leases, "put /app/lease 1", "OK"},
		{root, s.events, "get --prefix /app/", "/app/event\n1\n"},
		{root, s.leases, "del --prefix /app/", "1\n"},
		{root, s.main, "role list", "app\n"},
		{root, s.main, "user delete my_app", "User my_app deleted"},
		{root, s.main, "user get my_app", "user name not found"},
	} {
		args := append(append([]string{"--endpoints", step.at, "--cacert", ca, "--command-timeout", callTimeout.String(), "--dial-timeout", callTimeout.String()},
			step.as...), strings.Fields(step.command)...)
		output, _ := exec.CommandContext(t.Context(), tool(t, "etcdctl"), args...).CombinedOutput() // some steps are expected to fail
		require.Contains(t, string(output), step.says, step.command)
	}
}

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// backedUpTenant holds a test tenant's API keys and JWT issuer.
type backedUpTenant struct {
	key, reader string
	issuer      *flotillav1.Issuer
}

// newBackedUpTenant creates a tenant with two namespaces, two API keys, a JWT issuer, and a limit of 3 key-value pairs per namespace.
func newBackedUpTenant(t *testing.T, node *process.Process, name string) backedUpTenant {
	t.Helper()
	run := func(args string) string {
		t.Helper()
		result := node.Home.Run(t, strings.Fields(args)...)
		require.Equal(t, done, result.Code, result.Stderr)
		return strings.TrimSpace(result.Stdout)
	}
	tenant := backedUpTenant{key: run("tenant create " + name + " --plan free --limit keys_max=3")}
	run("namespace create --tenant " + name + " second")
	tenant.reader = run("key create --tenant " + name + " --allow read:second")
	tenant.issuer = &flotillav1.Issuer{Name: "ci", Issuer: "https://ci.example", Audience: "flotilla:" + name, Rules: []*flotillav1.IssuerRule{{
		Claims: map[string]string{"sub": "repo"}, Permissions: []*flotillav1.Permission{{Actions: []flotillav1.Action{flotillav1.Action_ACTION_READ}}},
	}}}
	_, err := tenantService(node, tenant.key).SetIssuer(t.Context(), &flotillav1.SetIssuerRequest{Issuer: tenant.issuer})
	require.NoError(t, err)
	for _, namespace := range []string{"default", "second"} {
		kv := clientOf(t, node, tenant.key).Namespace(namespace).KV
		for i := range 2 {
			_, err := kv.Put(t.Context(), fmt.Sprint("key-", i), []byte(namespace), nil)
			require.NoError(t, err)
		}
	}
	return tenant
}

func tenantService(node *process.Process, key string) flotillav1connect.TenantServiceClient {
	return flotillav1connect.NewTenantServiceClient(http.DefaultClient, node.Info.APIURL, connect.WithInterceptors(process.Bearer(key)))
}

func clientOf(t *testing.T, node *process.Process, key string) *flotilla.Client {
	t.Helper()
	client, err := flotilla.New(flotilla.Config{URL: node.Info.APIURL, APIKey: key, DialContext: process.Dial})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// requireThere checks that the tenant's data, API key permissions and JWT issuer are intact on the given node.
func (b *backedUpTenant) requireThere(t *testing.T, node *process.Process) {
	t.Helper()
	requireData(t, node, b.key)
	reader := clientOf(t, node, b.reader)
	_, err := reader.Namespace("second").KV.Get(t.Context(), "key-1", nil)
	require.NoError(t, err)
	_, err = reader.Namespace("default").KV.Get(t.Context(), "key-1", nil)
	require.ErrorIs(t, err, flotilla.ErrPermissionDenied)
	issuers, err := tenantService(node, b.key).ListIssuers(t.Context(), &flotillav1.ListIssuersRequest{})
	require.NoError(t, err)
	require.True(t, proto.Equal(b.issuer, issuers.GetIssuers()[0]), "%s", issuers)
}

// requireData checks that an API key can access the tenant's data, within its limits.
func requireData(t *testing.T, node *process.Process, key string) {
	t.Helper()
	for _, namespace := range []string{"default", "second"} {
		kv := clientOf(t, node, key).Namespace(namespace).KV
		found, err := kv.Get(t.Context(), "key-1", nil)
		require.NoError(t, err)
		require.Equal(t, namespace, string(found.Value))
		_, err = kv.Put(t.Context(), "key-2", nil, nil)
		require.NoError(t, err)
		_, err = kv.Put(t.Context(), "key-3", nil, nil)
		require.ErrorContains(t, err, "keys_max")
		_, err = kv.Delete(t.Context(), "key-2", nil)
		require.NoError(t, err)
	}
}

// TestTenantIsBackedUpAndRestored backs up, deletes and restores a tenant, whose API keys must work again. It also restores a cluster into
// another cluster. A restore that would overwrite data is rejected.
func TestTenantIsBackedUpAndRestored(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node, place := process.Dev(t), filepath.Join(t.TempDir(), "backups")
		run := func(node *process.Process, code int, want, args string) process.Result {
			t.Helper()
			result := node.Home.Run(t, strings.Fields(args)...)
			require.Equal(t, code, result.Code, "%s: stdout %s\nstderr %s", args, result.Stdout, result.Stderr)
			require.Contains(t, result.Stdout+result.Stderr, want, args)
			return result
		}
		acme := newBackedUpTenant(t, node, "acme")
		run(node, done, "acme is in "+place, "backup create acme "+place)
		created := run(node, done, `"members":2`, "backup create acme "+place+" --incremental -o json")
		var made madeBackup
		require.NoError(t, json.Unmarshal([]byte(created.Stdout), &made))

		run(node, failed, "acme/default already exists and is not empty", "backup restore "+place+" acme")
		run(node, failed, "--api-keys new", "backup restore "+place+" copy --from acme")
		run(node, done, "acme is deleted", "tenant delete acme --grace 1h")
		run(node, failed, "flotilla tenant resume", "backup restore "+place+" acme")
		run(node, done, "acme is resumed", "tenant resume acme")
		run(node, done, "acme is deleted", "tenant delete acme --grace 0 --yes")
		require.Eventually(t, func() bool { return node.Home.Run(t, "tenant", "get", "acme").Code == notFound }, time.Minute, 50*time.Millisecond)
		run(node, done, "restoring acme", "backup restore "+place+" acme")
		acme.requireThere(t, node)

		var restored []struct {
			APIKey string `json:"api_key"`
		}
		result := run(node, done, "restoring copy", "backup restore "+made.Path+" copy --api-keys new -o json")
		require.NoError(t, json.Unmarshal([]byte(result.Stdout), &restored))
		requireData(t, node, restored[0].APIKey)
		run(node, done, "restored acme/third from acme/second", "backup restore "+made.Path+" acme/third --from acme/second")

		eve := strings.TrimSpace(run(node, done, "flo_eve_", "operator create eve --role viewer").Stdout)
		run(node, done, "the cluster is in", "backup create --all --incremental "+place)
		other := process.Dev(t)
		run(other, done, "restoring dev as of", "backup restore "+place+" --all --yes")
		acme.requireThere(t, other)
		requireData(t, other, restored[0].APIKey)
		seen := other.Home.With("FLOTILLA_OPERATOR_TOKEN="+eve).Run(t, "audit", "list", "-o", "json", "--ops-url", other.Info.OpsURL)
		require.Equal(t, done, seen.Code, seen.Stderr)
		for _, act := range []string{"BeginTenantRestore", "EndTenantRestore", "RestoreOperators"} {
			require.Contains(t, seen.Stdout, `"act":"AdminService.`+act+`"`)
		}
		run(other, failed, "this backup was already restored", "backup restore "+place+" --all")
		run(node, failed, "acme/default already exists", "backup restore "+place+" --all")
		run(node, done, "verified", "backup verify "+place)

		for _, tt := range []struct{ args, want string }{
			{"backup create acme", "accepts 2 arg(s)"},
			{"backup create --all acme " + place, "accepts 1 arg(s)"},
			{"backup restore " + place + " nobody", "it has no backup of the whole tenant nobody"},
			{"backup restore " + place + " nobody/live --from nobody/live", "none of nobody/live"},
			{"backup restore " + made.Path + " --all", "it has no backup of the whole cluster"},
			{"backup restore " + made.Path + " acme/more --from acme/nothing", "use --from to select a namespace"},
			{"backup restore " + place + " acme --api-keys old", "expected keep or new"},
			{"backup restore " + place + " acme --at 1h", "specify TENANT/NAMESPACE"},
			{"backup restore " + place + " --all --from acme", "none of the others can be"},
		} {
			run(node, usage, tt.want, tt.args)
		}
	})
}

package process

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// shared is the dev node that the tests of a package share. The first test starts it, and Main stops it.
var shared struct {
	once    sync.Once
	node    *Process
	tenants atomic.Int64
}

// Shared creates a tenant on the package's shared node, and returns the node as that tenant sees it: Info, Client and the
// commands of Home use the tenant's API key.
//
// Use Dev instead for a test that stops or configures the node, or acts as its operator. Also use Dev to delete a
// namespace, because that raises the first revision of every later namespace on the node.
func Shared(t *testing.T) *Process {
	t.Helper()
	require.IsType(t, binary{}, backend, "an in-process test has its own nodes")
	shared.once.Do(func() {
		dir, err := os.MkdirTemp("", "flotilla-shared-") //nolint:usetesting // it outlives this test
		require.NoError(t, err)
		shared.node = devOn(&Home{Dir: dir}, filepath.Join(dir, "data"))
		shared.node.Start(t)
	})
	node := shared.node
	require.True(t, node != nil && node.running(), "the shared node is not running")
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("output of the shared node:\n%s", node.out)
		}
	})

	view := &Process{Info: node.Info, out: node.out}
	view.Info.Tenant = fmt.Sprint("tenant-", shared.tenants.Add(1))
	view.Info.APIKey, view.Info.OperatorFile = createTenant(t, node, view.Info.Tenant), ""
	view.Home = NewHome(t).With("FLOTILLA_API_URL="+view.Info.APIURL, "FLOTILLA_API_KEY="+view.Info.APIKey)
	view.api.Store(node.api.Load())
	return view
}

func createTenant(t *testing.T, node *Process, name string) (apiKey string) {
	t.Helper()
	token, err := os.ReadFile(node.Info.OperatorFile)
	require.NoError(t, err)
	admin := adminv1connect.NewAdminServiceClient(http.DefaultClient, node.Info.OpsURL, connect.WithInterceptors(Bearer(strings.TrimSpace(string(token)))))
	created, err := admin.CreateTenants(t.Context(), &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{{Name: name, Plan: "unlimited"}}})
	require.NoError(t, err)
	require.Nil(t, created.GetResults()[0].GetError())
	return created.GetResults()[0].GetSecret()
}

// stopShared stops the shared node, if there is one, and removes its files.
func stopShared() error {
	if shared.node == nil {
		return nil
	}
	defer os.RemoveAll(shared.node.Home.Dir)
	if !shared.node.running() {
		return fmt.Errorf("the shared node exited during the tests:\n%v", shared.node.out)
	}
	shared.node.job.discard()
	return nil
}

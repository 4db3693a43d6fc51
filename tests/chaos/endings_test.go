package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// endPromised is the promised limit on how long a node may still accept a revoked credential. If the test runs in real time instead
	// of on the fake clock, it only logs a violation of this limit.
	endPromised = 2 * time.Second
	// endMax is how long a node on a heavily loaded machine may still accept a revoked credential.
	endMax = 20 * time.Second
)

// operators returns an AdminService client for the node with the given index, authenticated as the first operator.
func operators(t *testing.T, c *process.Cluster, node int) adminv1connect.AdminServiceClient {
	t.Helper()
	token, err := os.ReadFile(filepath.Join(c.Nodes[0].DataDir, "operator.token"))
	require.NoError(t, err)
	return adminv1connect.NewAdminServiceClient(http.DefaultClient, c.OpsURL(node), connect.WithInterceptors(process.Bearer(strings.TrimSpace(string(token)))))
}

// createTenant creates a tenant without rate limits through a node's operator port, and returns its API key.
func createTenant(t *testing.T, c *process.Cluster, node int, name string) (key string) {
	t.Helper()
	made, err := operators(t, c, node).CreateTenants(t.Context(), &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{{Name: name, Plan: "unlimited"}}})
	require.NoError(t, err)
	require.Nil(t, made.GetResults()[0].GetError())
	return made.GetResults()[0].GetSecret()
}

func tenantsAt(c *process.Cluster, node int, key string) flotillav1connect.TenantServiceClient {
	return flotillav1connect.NewTenantServiceClient(http2Client(), c.APIURLs(node)[0], connect.WithInterceptors(process.Bearer(key)))
}

// TestCredentialRevocationReachesAllNodes opens idle streams of every kind on three nodes, then revokes an API key or suspends a tenant
// through one node. The streams must close in time, and every node must reject the credential. Other streams are unaffected.
func TestCredentialRevocationReachesAllNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		owner, suspended := createTenant(t, c, 0, "revoking"), createTenant(t, c, 1, "suspended")
		made, err := tenantsAt(c, 0, owner).CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{})
		require.NoError(t, err)
		stay := append(openStreams(t, c, c.Info.APIKey), openStreams(t, c, owner)...)
		for _, tt := range []struct {
			name, credential string
			end              func(context.Context) error
			// api and etcd are the error codes expected on the API port and on the etcd port.
			api  connect.Code
			etcd error
		}{
			{"a key that is revoked", made.GetSecret(), func(ctx context.Context) error {
				_, err := tenantsAt(c, 1, owner).RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: made.GetApiKey().GetId()})
				return err
			}, connect.CodeUnauthenticated, rpctypes.ErrInvalidAuthToken},
			{"a tenant that is suspended", suspended, func(ctx context.Context) error {
				_, err := operators(t, c, 2).SuspendTenant(ctx, &adminv1.SuspendTenantRequest{Tenant: "suspended"})
				return err
			}, connect.CodePermissionDenied, rpctypes.ErrPermissionDenied},
		} {
			t.Log(tt.name)
			streams := openStreams(t, c, tt.credential)
			require.Len(t, streams, 15)
			requireAnswers(t, streams)
			require.NoError(t, tt.end(t.Context()))
			ended := time.Now()
			streams = append(streams, callUntilRefused(t, c, tt.credential)...)
			slowest, late := time.Duration(0), time.After(endMax)
			for _, s := range streams {
				select {
				case end := <-s.ended:
					if failed := new(connect.Error); errors.As(end.err, &failed) {
						require.Equal(t, tt.api, failed.Code(), "%s: %v", s.name, end.err)
					} else {
						require.Equal(t, tt.etcd, rpctypes.Error(end.err), s.name)
					}
					slowest = max(slowest, end.at.Sub(ended))
					t.Logf("%s: %s", s.name, end.at.Sub(ended).Round(time.Millisecond))
				case <-late:
					c.LogOutputs(t)
					require.FailNow(t, "the credential is still accepted after the deadline", s.name)
				}
			}
			if slowest > endPromised {
				require.False(t, fakeclock.Active(), "the credential was accepted for another %s", slowest)
				c.LogOutputs(t)
			}
			require.LessOrEqual(t, slowest, endMax)
			t.Logf("the last of %d streams and calls ended after %s", len(streams), slowest.Round(time.Millisecond))
		}
		requireAnswers(t, stay)
	})
}

// callUntilRefused keeps calling both ports of each node until the credential is rejected.
func callUntilRefused(t *testing.T, c *process.Cluster, credential string) (list []*stream) {
	t.Helper()
	again := func(name string, call func() error) {
		s := &stream{name: name, ended: make(chan ending, 1)}
		list = append(list, s)
		go func() {
			pause := time.NewTicker(10 * time.Millisecond)
			defer pause.Stop()
			for ; ; <-pause.C {
				if err := call(); err != nil {
					s.ended <- ending{err, time.Now()}
					return
				}
			}
		}()
	}
	for node := range c.Nodes {
		api := flotillav1connect.NewKVServiceClient(http2Client(), c.APIURLs(node)[0], connect.WithInterceptors(process.Bearer(credential)))
		again(fmt.Sprintf("a call at n%d", node+1), func() error {
			_, err := api.Range(t.Context(), &flotillav1.RangeRequest{})
			return err
		})
		etcd := pb.NewKVClient(dialEtcd(t, c.EtcdEndpoints()[node]))
		again(fmt.Sprintf("a call of etcd at n%d", node+1), func() error {
			_, err := etcd.Range(withToken(t.Context(), credential), &pb.RangeRequest{Key: []byte("k")})
			return err
		})
	}
	return list
}

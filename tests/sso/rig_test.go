package sso

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

type object = map[string]any

// A provider is the issuer URL of a running test identity provider (provider.js).
type provider string

func startProvider(t *testing.T, redirectURIs ...string) provider {
	t.Helper()
	cmd := exec.Command(integration.Installed(t, "node"), append([]string{"provider.js"}, redirectURIs...)...)
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _, _ = stdin.Close(), cmd.Wait() })
	issuer, err := bufio.NewReader(stdout).ReadString('\n')
	require.NoError(t, err, "run npm ci in tests/sso")
	return provider(strings.TrimSpace(issuer))
}

func (p provider) post(t *testing.T, path string, body object) (result object) {
	t.Helper()
	text, err := json.Marshal(body)
	require.NoError(t, err)
	response, err := http.Post(string(p)+path, "application/json", bytes.NewReader(text))
	require.NoError(t, err)
	defer response.Body.Close()
	require.NoError(t, json.NewDecoder(response.Body).Decode(&result))
	require.NotContains(t, result, "error")
	return result
}

// The control method changes the identity provider's behavior until the end of the test.
func (p provider) control(t *testing.T, change object) {
	t.Helper()
	p.post(t, "/control", change)
	t.Cleanup(func() {
		p.post(t, "/control", object{
			"accounts": object{}, "idToken": nil, "forge": false, "down": "", "tokenError": "", "tokenStatus": http.StatusBadRequest,
			"userInfo": nil, "forgeUserInfo": false, "bareRefresh": false,
		})
	})
}

func (p provider) setGroups(t *testing.T, user string, groups ...string) {
	t.Helper()
	p.control(t, object{"accounts": object{user: object{"groups": groups}}})
}

// A cluster has an identity provider, a node that hosts the shards, and two gateway nodes whose clock can be advanced. OAuth callbacks go
// to the first gateway and other requests to the second, so every sign-in involves both.
type cluster struct {
	provider
	first, second *node.Node
	owner         string
	joinSecret    string
	ahead         atomic.Int64
	tenants       int
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	t.Parallel()
	c := &cluster{provider: startProvider(t), joinSecret: filepath.Join(t.TempDir(), node.JoinSecretName)}
	host := c.start(t, node.Config{Name: "host", Bootstrap: true, DataShards: 1, ListenRaft: process.FreeAddress(t)})
	c.first = c.start(t, node.Config{Name: "n1", GatewayOnly: true, Join: []string{host.PeerAddress()}})
	c.second = c.start(t, node.Config{
		Name: "n2", GatewayOnly: true, Join: []string{host.PeerAddress()}, PublicAPIURL: c.first.APIURL() + "/", PublicOpsURL: c.first.OpsURL(),
	})
	owner, err := os.ReadFile(host.OperatorFile())
	require.NoError(t, err)
	c.owner = strings.TrimSpace(string(owner))
	return c
}

func (c *cluster) start(t *testing.T, cfg node.Config) *node.Node {
	t.Helper()
	const anyPort = "127.0.0.1:0"
	cfg.DataDir, cfg.PrivateIssuers, cfg.Push.Allow = t.TempDir(), true, []string{"127.0.0.1"}
	cfg.JoinSecretFile = c.joinSecret
	cfg.ListenAPI, cfg.ListenOps, cfg.ListenEtcd, cfg.ListenPeer = anyPort, anyPort, anyPort, process.FreeAddress(t)
	if cfg.GatewayOnly { // nodes that host shards keep the real clock, because they compare it with request deadlines
		cfg.System.Now = func() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }
	}
	ctx, stop := context.WithCancel(context.Background())
	ready, ended := make(chan *node.Node, 1), make(chan error, 1)
	go func() {
		defer close(ready)
		ended <- node.Run(ctx, cfg, func(_ context.Context, n *node.Node) error { ready <- n; return nil })
	}()
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		stop()
		require.NoError(t, <-ended)
	})
	n := <-ready
	require.NotNil(t, n)
	return n
}

func (c *cluster) advance(d time.Duration) { c.ahead.Add(int64(d)) }

// client returns a Connect client that sends a credential.
func client[C any](create func(connect.HTTPClient, string, ...connect.ClientOption) C, url, credential string) C {
	return create(http.DefaultClient, url, connect.WithInterceptors(process.Bearer(credential)))
}

func (c *cluster) admin(credential string) adminv1connect.AdminServiceClient {
	return client(adminv1connect.NewAdminServiceClient, c.second.OpsURL(), credential)
}

// An account represents either a tenant or the cluster's operators. It maps the identity provider's groups "admins" and "readers" to
// roles with the same names.
type account struct {
	*cluster
	name, url, endpoints, key string
	settings                  *flotillav1.SSOProvider
	secret                    string
}

func (c *cluster) tenant(t *testing.T) *account {
	t.Helper()
	c.tenants++
	a := c.createTenant(t, fmt.Sprintf("tenant-%d", c.tenants))
	a.register(t, object{})
	return a
}

func (c *cluster) createTenant(t *testing.T, name string) *account {
	t.Helper()
	// Unlike a real clock, advance also moves the monotonic reading back, after which a rate limit would not refill.
	_, err := c.admin(c.owner).CreateTenants(t.Context(), &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{{Name: name, Plan: "unlimited"}}})
	require.NoError(t, err)
	return c.account(t, name, c.owner)
}

// The account method returns a test account for an existing tenant. An operator creates a new API key for it.
func (c *cluster) account(t *testing.T, name, operator string) *account {
	t.Helper()
	key, err := c.admin(operator).CreateAPIKey(t.Context(), &adminv1.CreateAPIKeyRequest{Tenant: name, Key: &flotillav1.CreateAPIKeyRequest{}})
	require.NoError(t, err)
	return &account{cluster: c, name: name, url: c.second.APIURL(), endpoints: c.second.APIURL() + "/sso/tenants/" + name + "/", key: key.GetSecret()}
}

func (c *cluster) operators(t *testing.T) *account {
	t.Helper()
	a := &account{cluster: c, url: c.second.OpsURL(), endpoints: c.second.OpsURL() + "/sso/operators/", key: c.owner}
	a.register(t, object{})
	return a
}

// register creates an OAuth client at the identity provider, and saves it in the account's single sign-on settings.
func (a *account) register(t *testing.T, metadata object) {
	t.Helper()
	metadata["redirect_uris"] = []string{a.get(t).GetRedirectUri()}
	registered := a.post(t, "/reg", metadata)
	admins := &flotillav1.SSORole{Name: "admins", Claims: map[string]string{"groups": "admins"}}
	readers := &flotillav1.SSORole{Name: "readers", Claims: map[string]string{"groups": "readers"}}
	if a.name == "" {
		admins.OperatorRole, readers.OperatorRole = "owner", "viewer"
	} else {
		admins.Permissions, readers.Permissions = tenancy.FullAccess().Proto(), tenancy.Permissions{{Actions: tenancy.ActionRead}}.Proto()
	}
	a.settings = &flotillav1.SSOProvider{Issuer: string(a.provider), ClientId: fmt.Sprint(registered["client_id"]), Roles: []*flotillav1.SSORole{admins, readers}}
	a.secret = fmt.Sprint(registered["client_secret"])
	require.NoError(t, a.save(t, a.secret))
}

func (a *account) sso(credential string) flotillav1connect.SSOServiceClient {
	return client(flotillav1connect.NewSSOServiceClient, a.url, credential)
}

func (a *account) get(t *testing.T) *flotillav1.GetSSOProviderResponse {
	t.Helper()
	got, err := a.sso(a.key).GetSSOProvider(t.Context(), &flotillav1.GetSSOProviderRequest{})
	require.NoError(t, err)
	return got
}

// save stores the settings, and waits until both nodes use them.
func (a *account) save(t *testing.T, secret string) error {
	t.Helper()
	saved, err := a.sso(a.key).SetSSOProvider(t.Context(), &flotillav1.SetSSOProviderRequest{Provider: a.settings, ClientSecret: secret})
	eventually(t, func() bool {
		seen, _ := a.first.Catalog().SSO(t.Context(), tenancy.TenantID(a.name))
		return seen.GetVersion() >= saved.GetVersion()
	})
	return err
}

// check makes an authenticated call with the credential, and returns nil if the server accepts it.
func (a *account) check(t *testing.T, credential string) error {
	t.Helper()
	_, err := a.sso(credential).GetSSOSession(t.Context(), &flotillav1.GetSSOSessionRequest{})
	return err
}

func (a *account) put(t *testing.T, credential string) error {
	t.Helper()
	_, err := client(flotillav1connect.NewKVServiceClient, a.url, credential).Put(t.Context(), &flotillav1.PutRequest{Key: []byte("k")})
	return err
}

// The stored method returns the stored sessions, including expired sessions.
func (a *account) stored(t *testing.T) []signin.Session {
	t.Helper()
	list, err := a.first.Catalog().Sessions(t.Context(), tenancy.TenantID(a.name))
	require.NoError(t, err)
	return list
}

// The audit method returns the audit log as lines of actor, action and detail.
func (a *account) audit(t *testing.T) string {
	t.Helper()
	log, err := a.admin(a.owner).ListAudit(t.Context(), &adminv1.ListAuditRequest{Tenant: a.name})
	require.NoError(t, err)
	var text strings.Builder
	for _, e := range log.GetEntries() {
		fmt.Fprintln(&text, e.GetActor(), e.GetAct(), e.GetDetail())
	}
	return text.String()
}

func eventually(t *testing.T, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, time.Minute, 10*time.Millisecond)
}

func requireCode(t *testing.T, want connect.Code, err error) {
	t.Helper()
	require.Equal(t, want, connect.CodeOf(err), "%v", err)
}

package etcd_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	mainHost   = "etcd.test"
	eventsHost = "events.etcd.test"
)

// platform is a test etcd server with TLS and user management. The client certificate "root" authenticates the operator "kamaji", who has
// the owner role; "eve" has the operator role, and "dash" the viewer role. Connecting to eventsHost selects the namespace "events", and
// connecting to leasesPort selects "leases".
type platform struct {
	*served
	store      *store.Store
	leasesPort string
	authority  tls.Certificate
	root       client
	// operators maps operator names to credentials. The operator "other" is not allowed on the etcd port.
	operators map[string]string
}

func newPlatform(t *testing.T) *platform {
	t.Helper()
	metrics, log, data := prometheus.NewRegistry(), slog.New(slog.DiscardHandler), []shards.ShardID{2, 3, 4}
	p := &platform{served: &served{t: t, metrics: metrics}, operators: make(map[string]string)}
	p.host, p.store = shardstest.StartWithStore(t, metrics, data...)
	var err error
	p.catalog, err = catalog.New(catalogtest.NewHost(p.host), cluster.NewDirectory(""), catalog.Config{}, time.Now, log)
	require.NoError(t, err)
	bootstrap := catalogtest.Bootstrap(data...)
	require.NoError(t, p.catalog.EnsureCluster(t.Context(), bootstrap))
	p.meter = meter.New(meter.Config{NodeID: catalogtest.NodeID, Ledger: p.catalog, BootID: catalogtest.BootID}, metrics)
	for name, role := range map[string]adminv1.OperatorRole{"kamaji": signin.RoleOwner, "other": signin.RoleOwner, "eve": signin.RoleOperator, "dash": signin.RoleViewer} {
		key, text, err := auth.GenerateOperatorKey(name, rand.Reader)
		require.NoError(t, err)
		hash := key.Hash()
		_, err = p.catalog.CreateOperator(t.Context(), signin.Operator{Name: name, SecretHash: hash[:], Role: role})
		require.NoError(t, err)
		p.operators[name] = text
	}
	leases, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p.leasesPort, p.authority = leases.Addr().String(), p.certificate("authority")
	p.address = p.serve(etcd.Config{
		TLS:       &tls.Config{Certificates: []tls.Certificate{p.certificate("node")}, ClientCAs: p.roots(), ClientAuth: tls.VerifyClientCertIfGiven},
		Operators: etcd.Operators{Names: []string{"kamaji", "eve", "dash"}, Certificates: map[string]string{"root": "kamaji", "admin": "kamaji"}},
		Namespaces: etcd.Namespaces{
			ServerNames: map[string]string{eventsHost: "events"}, Ports: []etcd.Port{{Listener: leases, Namespace: "leases"}},
		},
		Catalog: p.catalog, NodeID: "one",
		Members: func() []etcd.Member {
			return []etcd.Member{{NodeID: "one", URL: "https://one:2379"}, {NodeID: "two", URL: "https://two:2379"}}
		},
	}, log)
	p.root = p.connect("root")
	return p
}

// certificate issues a certificate with the given common name. The first call creates the self-signed CA certificate.
func (p *platform) certificate(name string) tls.Certificate {
	p.t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(p.t, err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{mainHost, eventsHost}, NotAfter: time.Now().Add(24 * time.Hour)}
	parent, signer := p.authority.Leaf, p.authority.PrivateKey
	if parent == nil {
		template.IsCA, template.BasicConstraintsValid = true, true
		parent, signer = template, private
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, signer)
	require.NoError(p.t, err)
	leaf, err := x509.ParseCertificate(der)
	require.NoError(p.t, err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}
}

func (p *platform) roots() *x509.CertPool {
	roots := x509.NewCertPool()
	roots.AddCert(p.authority.Leaf)
	return roots
}

// client holds the gRPC service clients for one connection.
type client struct {
	pb.KVClient
	pb.AuthClient
	pb.LeaseClient
	pb.WatchClient
	pb.ClusterClient
	conn *grpc.ClientConn
}

// connect connects to the main address with a certificate, or with none if the name is empty.
func (p *platform) connect(name string) client { return p.connectTo(p.address, mainHost, name) }

func (p *platform) connectTo(address, host, name string) client {
	p.t.Helper()
	config := &tls.Config{RootCAs: p.roots(), ServerName: host}
	if name != "" {
		config.Certificates = []tls.Certificate{p.certificate(name)}
	}
	conn := dial(p.t, address, grpc.WithTransportCredentials(credentials.NewTLS(config)))
	return client{pb.NewKVClient(conn), pb.NewAuthClient(conn), pb.NewLeaseClient(conn), pb.NewWatchClient(conn), pb.NewClusterClient(conn), conn}
}

// must fails the test if a call has failed: must(t)(client.Put(...)).
func must(t *testing.T) func(any, error) {
	t.Helper()
	return func(_ any, err error) {
		t.Helper()
		require.NoError(t, err)
	}
}

func errorOf(_ any, err error) error { return err }

func rangeOf(prefix string) (key, end []byte) {
	keys := tenancy.KeysWith([]byte(prefix))
	return keys.Start, keys.End
}

func (c client) put(t *testing.T, key string) error {
	t.Helper()
	return errorOf(c.Put(t.Context(), &pb.PutRequest{Key: []byte(key), Value: []byte("v")}))
}

// keys lists the keys under a prefix.
func (c client) keys(t *testing.T, prefix string) (keys []string) {
	t.Helper()
	key, end := rangeOf(prefix)
	response, err := c.Range(t.Context(), &pb.RangeRequest{Key: key, RangeEnd: end})
	require.NoError(t, err)
	for _, kv := range response.GetKvs() {
		keys = append(keys, string(kv.GetKey()))
	}
	return keys
}

func (c client) permit(t *testing.T, role, prefix string, kind authpb.Permission_Type) error {
	t.Helper()
	key, end := rangeOf(prefix)
	return errorOf(c.RoleGrantPermission(t.Context(), &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{PermType: kind, Key: key, RangeEnd: end}}))
}

func (c client) grant(t *testing.T, user, role string) error {
	t.Helper()
	return errorOf(c.UserGrantRole(t.Context(), &pb.AuthUserGrantRoleRequest{User: user, Role: role}))
}

func (c client) addUser(t *testing.T, name string) error {
	t.Helper()
	return errorOf(c.UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: name, Password: "ignored", Options: &authpb.UserAddOptions{NoPassword: true}}))
}

// setUp replays Kamaji's calls for creating a control plane and reconciling it once.
func (c client) setUp(t *testing.T, user, schema string) {
	t.Helper()
	ctx := t.Context()
	must(t)(c.AuthStatus(ctx, &pb.AuthStatusRequest{}))
	require.ErrorIs(t, errorOf(c.UserGet(ctx, &pb.AuthUserGetRequest{Name: user})), rpctypes.ErrGRPCUserNotFound)
	require.NoError(t, c.addUser(t, user))
	require.ErrorIs(t, errorOf(c.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: schema})), rpctypes.ErrGRPCRoleNotFound)
	must(t)(c.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: schema}))
	require.NoError(t, c.permit(t, schema, "/"+schema+"/", authpb.Permission_READWRITE))
	require.NoError(t, c.grant(t, user, schema))
	c.requireGranted(t, user, schema)
}

func (c client) requireGranted(t *testing.T, user, role string) {
	t.Helper()
	must(t)(c.RoleGet(t.Context(), &pb.AuthRoleGetRequest{Role: role}))
	got, err := c.UserGet(t.Context(), &pb.AuthUserGetRequest{Name: user})
	require.NoError(t, err)
	require.Equal(t, []string{role}, got.GetRoles())
}

// tearDown deletes a control plane's role, keys and user. If the argument named first is 0, it deletes them in that order, as Kamaji
// does. Other values rotate the order.
func (c client) tearDown(t *testing.T, user, schema string, first int) {
	t.Helper()
	ctx := t.Context()
	c.requireGranted(t, user, schema)
	key, end := rangeOf("/" + schema + "/")
	steps := []func(){
		func() { must(t)(c.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: schema})) },
		func() {
			must(t)(c.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key, RangeEnd: end}))
			require.Empty(t, c.keys(t, string(key)))
		},
		func() {
			must(t)(c.UserGet(ctx, &pb.AuthUserGetRequest{Name: user}))
			must(t)(c.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: user}))
		},
	}
	for i := range steps {
		steps[(first+i)%len(steps)]()
	}
}

// tenantOf returns the tenant of an etcd user.
func (p *platform) tenantOf(user string) *tenants.Tenant {
	p.t.Helper()
	tenant, err := p.catalog.EtcdUser(p.t.Context(), user)
	require.NoError(p.t, err)
	return tenant
}

package etcd_test

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestPortOrTLSServerNameSelectsTheNamespace(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	p.root.setUp(t, "a", "a")
	_, mainPort, err := net.SplitHostPort(p.address)
	require.NoError(t, err)
	_, leasesPort, err := net.SplitHostPort(p.leasesPort)
	require.NoError(t, err)
	for key, at := range map[string]struct{ address, host, member string }{
		"/a/pod":   {p.address, mainHost, "https://one:2379 https://two:2379"},
		"/a/event": {p.address, eventsHost, "https://" + eventsHost + ":" + mainPort},
		"/a/lease": {p.leasesPort, eventsHost, "https://" + eventsHost + ":" + leasesPort}, // the port overrides the TLS server name
	} {
		user := p.connectTo(at.address, at.host, "a")
		require.NoError(t, user.put(t, key))
		require.Equal(t, []string{key}, user.keys(t, "/a/"))
		require.Equal(t, []string{key}, p.connectTo(at.address, at.host, "root").keys(t, "/a/"))
		require.ErrorIs(t, user.put(t, "/b/k"), rpctypes.ErrGRPCPermissionDenied)
		members, err := user.MemberList(ctx, &pb.MemberListRequest{})
		require.NoError(t, err)
		var urls []string
		for _, m := range members.GetMembers() {
			urls = append(urls, m.GetClientURLs()...)
		}
		require.Equal(t, at.member, strings.Join(urls, " "))
	}

	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: p.roots(), ServerName: mainHost, Certificates: []tls.Certificate{p.certificate("a")}}}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+p.leasesPort+"/v3/kv/range", strings.NewReader(`{"key": "L2EvbGVhc2U="}`))
	require.NoError(t, err)
	response, err := transport.RoundTrip(request)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Contains(t, string(body), `"count":"1"`, "JSON finds /a/lease there too")
}

// TestPortOrTLSServerNameGrantsNoExtraAccess checks that an API key's permissions still apply when the server name or port selects the
// namespace. The clients authenticate with certificates that name their API keys.
func TestPortOrTLSServerNameGrantsNoExtraAccess(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	key := p.newTenant("acme")
	must(t)(p.catalog.CreateNamespaces(ctx, "acme", []string{"events", "prod", "prod-events"}, tenancy.Limits{}.WithDefaults()))
	const narrow = "abcdefghijklmnop"
	must(t)(p.catalog.CreateAPIKey(ctx, tenants.APIKey{ID: narrow, Tenant: "acme", Permissions: tenancy.Permissions{{Actions: tenancy.ActionWrite, Namespace: "default"}}}))
	require.NoError(t, p.connect(narrow).put(t, "k"))
	require.ErrorIs(t, p.connectTo(p.address, eventsHost, narrow).put(t, "k"), rpctypes.ErrGRPCPermissionDenied)

	id := strings.Split(key, "_")[1]
	require.NoError(t, p.connectTo(p.address, eventsHost, "acme/prod/"+id).put(t, "k"))
	require.Equal(t, []string{"k"}, p.connect("acme/prod-events/"+id).keys(t, "k"))
	require.Empty(t, p.connectTo(p.address, eventsHost, id).keys(t, "k"))
	require.ErrorContains(t, p.connectTo(p.leasesPort, mainHost, id).put(t, "k"), "the namespace does not exist")
}

package etcd

import (
	"context"
	"crypto/x509"
	"net/http"
	"net/netip"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/tenancy"
)

// caller is an authenticated client, and the namespace that acts as its etcd cluster.
type caller struct {
	principal *tenancy.Principal
	namespace string
	place     namespaces.Route
	// answer reserves memory for a unary response until the client reads it.
	answer hold
	// operator is true for an operator. The other fields are then unset.
	operator bool
}

type callerKey struct{}

// callerFrom returns the authenticated caller. It is nil only in public procedures.
func callerFrom(ctx context.Context) *caller {
	c, _ := ctx.Value(callerKey{}).(*caller)
	return c
}

// Anonymous is the tenant and namespace of local callers without a credential.
type Anonymous struct {
	Tenant    tenancy.TenantID
	Namespace string
	// Permissions defaults to full access.
	Permissions tenancy.Permissions
}

// resolver identifies callers and their namespaces.
type resolver struct {
	auth      *intercept.Authenticator
	exec      *route.Executor
	proxies   intercept.Proxies
	anonymous *Anonymous
	answers   *unread.Answers

	catalog    *catalog.Catalog
	operators  Operators
	namespaces Namespaces
}

// resolveNamespace resolves the namespace of an authenticated caller, and returns a context that carries the caller.
func (d *resolver) resolveNamespace(ctx context.Context, c *caller) (_ context.Context, err error) {
	c.namespace = d.namespaces.of(ctx, c.namespace)
	if c.place, err = d.placeOf(ctx, c.principal, c.namespace); err != nil {
		return nil, err
	}
	c.answer = d.newHold(c.principal)
	_, c.answer.asJSON = ctx.Value(requestKey{}).(*http.Request)
	return context.WithValue(ctx, callerKey{}, c), nil
}

// connectionOf returns the request's connection, or nil if it is not metered.
func connectionOf(ctx context.Context) *meter.Connection {
	if p, ok := peer.FromContext(ctx); ok {
		if connection := meter.ConnectionOf(p.Addr); connection != nil {
			return connection
		}
	}
	connection, _ := ctx.Value(connectionKey{}).(*meter.Connection)
	return connection
}

// placeOf returns the route of the caller's namespace. Some procedures describe a namespace without checking a
// permission, so callers with no access to it are rejected here, whether or not it exists.
func (d *resolver) placeOf(ctx context.Context, principal *tenancy.Principal, namespace string) (namespaces.Route, error) {
	if !principal.Permissions.Reach(namespace) {
		return namespaces.Route{}, tenancy.ErrPermissionDenied
	}
	return d.exec.Place(ctx, namespace)
}

// newHold returns an empty hold for the principal's tenant.
func (d *resolver) newHold(principal *tenancy.Principal) hold {
	return hold{Hold: d.answers.Hold(principal.Tenant)}
}

// identify uses the token, or else the client certificate, or else anonymous local access if that is enabled.
func (d *resolver) identify(ctx context.Context, address string) (*tenancy.Principal, string, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil, "", rpctypes.ErrGRPCUserEmpty
	}
	if text := tokenOf(ctx); text != "" {
		t, err := parseToken(text)
		if err != nil {
			return nil, "", err
		}
		principal, err := d.auth.Credential(ctx, t.credential, address)
		return principal, t.namespace, err
	}
	request, _ := ctx.Value(requestKey{}).(*http.Request)
	if request != nil && intercept.FromPage(request) {
		return nil, "", rpctypes.ErrGRPCUserEmpty
	}
	if commonName(p) != "" {
		principal, namespace, err := d.byCertificate(ctx, leafOf(p))
		return principal, namespace, authFailed(d.auth.UseCertificate(ctx, err))
	}
	if d.anonymous != nil && isLoopback(address) && (request == nil || namesThisMachine(request)) {
		permissions := d.anonymous.Permissions
		if permissions == nil {
			permissions = tenancy.FullAccess()
		}
		principal, err := d.auth.Anonymous(ctx, d.anonymous.Tenant, permissions)
		return principal, d.anonymous.Namespace, err
	}
	return nil, "", rpctypes.ErrGRPCUserEmpty
}

// byCertificate returns the principal of a certificate whose common name identifies an API key or a user.
func (d *resolver) byCertificate(ctx context.Context, leaf *x509.Certificate) (*tenancy.Principal, string, error) {
	name := leaf.Subject.CommonName
	if user, err := intercept.ParseUser(name); err == nil {
		principal, err := d.auth.Vouched(ctx, user)
		return principal, user.Namespace, err
	}
	tenant, err := d.user(ctx, name)
	if err == nil {
		err = d.catalog.UseEtcdCertificate(ctx, tenant, leaf)
	}
	if err != nil {
		return nil, "", err
	}
	principal, err := d.auth.VouchedEtcdUser(ctx, tenant)
	return principal, tenancy.DefaultNamespace, err
}

// user finds the tenant of a user that an operator has added, or returns etcdusers.ErrUserNotFound.
func (d *resolver) user(ctx context.Context, name string) (*tenants.Tenant, error) {
	if d.catalog == nil || name == "" || len(name) > etcdusers.NameBytesMax {
		return nil, etcdusers.ErrUserNotFound
	}
	return d.catalog.EtcdUser(ctx, name)
}

// tokenOf returns the caller's token. etcd clients send it as "token", and others as "authorization".
func tokenOf(ctx context.Context) string {
	if values := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC); len(values) > 0 {
		return values[0]
	}
	if values := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameSwagger); len(values) > 0 {
		scheme, rest, ok := strings.Cut(values[0], " ")
		if ok && strings.EqualFold(scheme, "Bearer") {
			return strings.TrimLeft(rest, " ")
		}
		return values[0]
	}
	return ""
}

// commonName is the name in the client's certificate, if it was verified.
func commonName(p *peer.Peer) string {
	if leaf := leafOf(p); leaf != nil {
		return leaf.Subject.CommonName
	}
	return ""
}

// leafOf returns the client's certificate if it was verified, and otherwise nil.
func leafOf(p *peer.Peer) *x509.Certificate {
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.VerifiedChains) == 0 || len(info.State.VerifiedChains[0]) == 0 {
		return nil
	}
	return info.State.VerifiedChains[0][0]
}

// address returns the client's address, or "" if it is unknown.
func (d *resolver) address(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	if !d.proxies.TrustsAny() { // looking for a missing header is slow
		return p.Addr.String()
	}
	return d.proxies.Client(p.Addr.String(), metadata.ValueFromIncomingContext(ctx, intercept.ForwardedFor))
}

// isLoopback reports whether the client is local. An address reported by a proxy has no port, and never is.
func isLoopback(address string) bool {
	from, err := netip.ParseAddrPort(address)
	return err == nil && from.Addr().Unmap().IsLoopback()
}

// checkVersion rejects a client version that is not valid UTF-8, as etcd does.
func checkVersion(ctx context.Context) error {
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)
	if len(values) > 0 && !utf8.ValidString(values[0]) {
		return rpctypes.ErrGRPCInvalidClientAPIVersion
	}
	return nil
}

// requiresLeader reports whether the client prefers an error to waiting for a leader.
func requiresLeader(ctx context.Context) bool {
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(values) > 0 && values[0] == rpctypes.MetadataHasLeader
}

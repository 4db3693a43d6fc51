package intercept

import (
	"context"
	"net/netip"
	"strings"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// Allow-lists are checked wherever the Authenticator reads the record of a tenant or an API key. That covers every kind
// of credential and every open stream without another lookup. It happens after the secret is verified, so the error
// reveals nothing to callers without one.

// ClientAddress returns the IP address of a call's client, after trusted proxies. If that is unknown, it returns the zero
// Addr, which no allow-list contains.
func ClientAddress(ctx context.Context) netip.Addr {
	c := callFrom(ctx)
	if c == nil {
		return netip.Addr{}
	}
	c.addressOnce.Do(func() { c.address = parsePeer(c.Peer) })
	return c.address
}

// CheckAddress applies a tenant's allow-list to a request that does not pass through the middleware.
func CheckAddress(tenant *tenants.Tenant, peer string) error {
	if address := parsePeer(peer); !tenant.AllowList.Allows(address) {
		return &tenancy.AddressError{Address: address.String()}
	}
	return nil
}

// OwnAllowList returns the allow-list of the caller's API key, or nil. It bounds the access that the caller can grant.
func OwnAllowList(ctx context.Context, records Records) (*allowlist.List, error) {
	principal, ok := tenancy.FromContext(ctx)
	if !ok || principal.KeyID == "" {
		return nil, nil
	}
	key, err := records.APIKey(ctx, principal.KeyID)
	if err != nil {
		return nil, err
	}
	return key.AllowList, nil
}

// RequireUnrestricted returns catalog.ErrWiderAccess if the caller's API key has an allow-list, and catalog.ErrLimitedKey if
// it has limits. It guards the creation of credentials that cannot inherit them.
func (a *Authenticator) RequireUnrestricted(ctx context.Context) error {
	if principal, ok := tenancy.FromContext(ctx); ok && principal.KeyLimits != nil {
		return tenants.ErrLimitedKey
	}
	own, err := OwnAllowList(ctx, a.records)
	if own != nil {
		return tenants.ErrWiderAccess
	}
	return err
}

// checkAllowed returns a *tenancy.AddressError unless a list allows the call's client. keyID is empty for a tenant's list.
func checkAllowed(ctx context.Context, list *allowlist.List, tenant tenancy.TenantID, keyID string) error {
	if list == nil || list.Allows(ClientAddress(ctx)) {
		return nil
	}
	if _, entered := tenancy.FromContext(ctx); !entered {
		access.From(ctx).By(tenant, (&tenancy.Principal{Tenant: tenant, KeyID: keyID}).Actor())
	}
	return &tenancy.AddressError{Address: ClientAddress(ctx).String(), OfKey: keyID != ""}
}

// parsePeer parses the address of a connection, or an address without a port that a proxy reported.
func parsePeer(peer string) netip.Addr {
	var address netip.Addr
	if strings.HasPrefix(peer, "[") || strings.Count(peer, ":") == 1 {
		withPort, _ := netip.ParseAddrPort(peer)
		address = withPort.Addr()
	} else {
		address, _ = netip.ParseAddr(peer)
	}
	return address.Unmap().WithZone("")
}

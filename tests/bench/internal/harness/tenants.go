package harness

import (
	"context"
	"fmt"

	"connectrpc.com/connect"
)

// The settings for creating tenants.
const (
	// TenantsPerCall is the maximum batch size of CreateTenants.
	TenantsPerCall = 500
	TenantCreators = 2
)

// TenantName scrambles a tenant's number, so that name order is unrelated to creation order and placement, as with real names.
func TenantName(number int) string { return fmt.Sprintf("t-%08x", uint32(number)*2654435761) }

// TenantCallers is the number of concurrent callers in scenarios with many tenants.
const TenantCallers = 256

// AsTenant returns a context whose calls use an API key.
func AsTenant(ctx context.Context, secret string) context.Context {
	ctx, call := connect.NewClientContext(ctx)
	call.RequestHeader().Set("Authorization", "Bearer "+secret)
	return ctx
}

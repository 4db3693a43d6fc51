package etcdusers

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A user's tenant has the user's name if possible, and otherwise a hashed name. Both can belong to deleted tenants that are still in
// their grace period, if the user was added and deleted repeatedly. Further tenants get a hashed name with a number.

const (
	// hashedReadableMax and numberedReadableMax limit the readable part of a name, so that the whole name is valid.
	hashedReadableMax   = 45
	numberedReadableMax = 40
	// tenantNumberMax limits the numbered tenants of one user name.
	tenantNumberMax = 999
)

// freeTenant chooses the name of a user's new tenant.
func (e *etcdChange) freeTenant(ctx context.Context, name string) (tenancy.TenantID, error) {
	for _, id := range []tenancy.TenantID{tenancy.TenantID(name), hashedTenant(name, hashedReadableMax)} {
		if tenancy.ValidateTenant(id) != nil {
			continue
		}
		if r, err := e.catalog.store.ReadTenant(ctx, id); err != nil || !r.Exists() {
			return id, err
		}
	}
	taken := make(map[tenancy.TenantID]bool)
	err := e.numberedTenants(ctx, name, func(id tenancy.TenantID, _ *internalv1.TenantRecord) { taken[id] = true })
	if err != nil {
		return "", err
	}
	for number := 1; number <= tenantNumberMax; number++ {
		if id := tenancy.TenantID(numberedPrefix(name) + strconv.Itoa(number)); !taken[id] {
			return id, nil
		}
	}
	return "", etcdStateError("use another user name until their grace period is over", "more than %d deleted tenants belong to the user name %q", tenantNumberMax, name)
}

// numberedTenants visits the tenants that have a user's hashed name with a number.
func (e *etcdChange) numberedTenants(ctx context.Context, name string, visit func(tenancy.TenantID, *internalv1.TenantRecord)) error {
	prefix := numberedPrefix(name)
	span := store.Span{Prefix: store.TenantKey(tenancy.TenantID(prefix)), Limit: tenantNumberMax}
	_, err := store.ListAs(ctx, e.catalog.store, span, func(number string, r store.Record[*internalv1.TenantRecord]) error {
		visit(tenancy.TenantID(prefix+number), r.Message)
		return nil
	})
	return err
}

func numberedPrefix(name string) string { return string(hashedTenant(name, numberedReadableMax)) + "-" }

// hashedTenant derives a valid tenant name from a user name, with a 48-bit hash as a suffix.
func hashedTenant(name string, readableMax int) tenancy.TenantID {
	const hashBytes = 6
	readable := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return '-'
	}, strings.ToLower(name))
	readable = strings.Trim(readable[:min(len(readable), readableMax)], "-")
	hash := sha256.Sum256([]byte(name))
	id := tenancy.TenantID(fmt.Sprintf("%s-%x", readable, hash[:hashBytes]))
	if tenancy.ValidateTenant(id) != nil { // the readable part is empty or has a reserved prefix
		id = "user-" + tenancy.TenantID(strings.TrimPrefix(string(id), "-"))
	}
	return id
}

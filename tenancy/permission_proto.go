package tenancy

import (
	"fmt"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// PermissionsMax is how many permissions a credential may have.
const PermissionsMax = 64

const (
	// prefixBytesMax is the maximum length of a permission's prefix. It equals the default maximum key length.
	prefixBytesMax = 4 << 10
	// prefixesBytesMax limits the total bytes of a credential's prefixes. They are kept in the catalog and in
	// memory, and must fit in a token.
	prefixesBytesMax = 8 << 10
)

// InvalidPermissionError describes invalid permissions in a request.
type InvalidPermissionError struct {
	// Message is the problem.
	Message string
}

func (e *InvalidPermissionError) Error() string { return "the permissions are not valid: " + e.Message }

// ClientError returns the client-facing error.
func (*InvalidPermissionError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_INVALID_FIELD, Code: codes.InvalidArgument, Metadata: refusal.Metadata{"field": "permissions"},
	}
}

func invalidPermission(format string, args ...any) error {
	return &InvalidPermissionError{Message: fmt.Sprintf(format, args...)}
}

// ParsePermissions converts permissions from their API form. An empty list means FullAccess. The error is an
// *InvalidPermissionError or an *InvalidNameError.
func ParsePermissions(list []*flotillav1.Permission) (Permissions, error) {
	if len(list) == 0 {
		return FullAccess(), nil
	}
	if len(list) > PermissionsMax {
		return nil, invalidPermission("a credential can have at most %d", PermissionsMax)
	}

	permissions := make(Permissions, len(list))
	prefixes := 0
	for i, p := range list {
		if p.GetNamespace() != "" {
			if err := ValidateName("namespace", p.GetNamespace()); err != nil {
				return nil, err
			}
		}

		if len(p.GetPrefix()) > prefixBytesMax {
			return nil, invalidPermission("a prefix can have at most %d bytes", prefixBytesMax)
		}
		if prefixes += len(p.GetPrefix()); prefixes > prefixesBytesMax {
			return nil, invalidPermission("a credential's prefixes can total at most %d bytes", prefixesBytesMax)
		}

		permissions[i] = Permission{Namespace: p.GetNamespace(), Prefix: p.GetPrefix()}
		for _, action := range p.GetActions() {
			if action < flotillav1.Action_ACTION_READ || int(action) > len(actionNames) {
				return nil, invalidPermission("unknown action %d", action)
			}
			permissions[i].Actions |= 1 << (action - 1)
		}

		if permissions[i].Actions == 0 {
			return nil, invalidPermission("each requires at least one action")
		}
	}
	return permissions, nil
}

// ParseNewPermissions is like ParsePermissions, but for a credential that is being created. It also rejects permissions that
// could never be used, such as admin restricted to a namespace, or lease restricted to a prefix. ParsePermissions accepts those,
// because stored credentials may have them.
func ParseNewPermissions(list []*flotillav1.Permission) (Permissions, error) {
	permissions, err := ParsePermissions(list)
	if err != nil {
		return nil, err
	}
	for _, p := range permissions {
		if p.Actions&ActionAdmin != 0 && (p.Namespace != "" || len(p.Prefix) > 0) {
			return nil, invalidPermission("admin applies to all namespaces: omit the namespace and prefix, and put other actions in a separate permission")
		}
		if p.Actions&ActionLease != 0 && len(p.Prefix) > 0 {
			return nil, invalidPermission("lease applies to the whole namespace, because any key can have a lease: omit the prefix, and put other actions in a separate permission")
		}
	}
	return permissions, nil
}

// Proto converts the permissions to their API form.
func (ps Permissions) Proto() []*flotillav1.Permission {
	list := make([]*flotillav1.Permission, len(ps))
	for i, p := range ps {
		list[i] = &flotillav1.Permission{Namespace: p.Namespace, Prefix: p.Prefix}
		for bit := range actionNames {
			if p.Actions&(1<<bit) != 0 {
				list[i].Actions = append(list[i].Actions, flotillav1.Action(bit+1))
			}
		}
	}
	return list
}

// Within reports whether everything that these permissions allow is also allowed by the other permissions. ActionInspect and
// ActionMetrics count as allowed if the other permissions have ActionLock, ActionQueueSend, ActionQueueReceive and ActionWorkGroup,
// because these together allow everything that ActionInspect does.
func (ps Permissions) Within(others Permissions) bool {
	for _, p := range ps {
		actions, keys := p.Actions, KeysWith(p.Prefix)
		if viewing := actions & (ActionInspect | ActionMetrics); viewing != 0 && !others.Allow(viewing, p.Namespace, keys) {
			actions = actions&^viewing | inspected
		}
		if isFullAccess(p) {
			actions |= ActionQueuePush
		}
		if !others.Allow(actions, p.Namespace, keys) {
			return false
		}
	}
	return true
}

// Limited returns a copy of the permissions that allows only the given actions. Permissions that are left without any action are
// omitted, so the result may be empty.
func (ps Permissions) Limited(actions Action) Permissions {
	var limited Permissions
	for _, p := range ps {
		if isFullAccess(p) {
			p.Actions |= ActionQueuePush
		}
		if p.Actions&inspected == inspected {
			p.Actions |= ActionInspect
		}
		if p.Actions = p.Actions.withImplied() & actions; p.Actions != 0 {
			limited = append(limited, p)
		}
	}
	return limited
}

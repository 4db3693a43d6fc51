package procedure

import (
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/tenancy"
)

// Access is a permission that a request requires.
type Access struct {
	// Action is the action that the caller must be allowed to perform.
	Action tenancy.Action
	// Names is the range of keys or names that the permission must cover.
	Names tenancy.Span
	// Tenant is true if the permission is required for all of the tenant's namespaces, not only for the request's namespace.
	Tenant bool
}

// On returns the Access for an action on a single name.
func On(action tenancy.Action, name string) Access {
	return Access{Action: action, Names: tenancy.OneKey([]byte(name))}
}

// OfOne declares an operation on a single named object. It requires permission for that name.
func OfOne[R proto.Message](number uint8, action tenancy.Action, name func(R) string, check func(R) error) Declaration[R] {
	return Declaration[R]{Number: number, Check: check, Access: func(req R) []Access {
		return []Access{On(action, name(req))}
	}}
}

// OfPage declares a list operation. It requires permission for all names with the request's prefix.
func OfPage[R interface {
	proto.Message
	paged
}](number uint8, action tenancy.Action, check func(R) error,
) Declaration[R] {
	return Declaration[R]{Number: number, Check: check, Access: func(req R) []Access {
		return []Access{{Action: action, Names: tenancy.KeysWith([]byte(req.GetPrefix()))}}
	}}
}

// AllowEach returns an error unless the principal has all of the permissions.
func AllowEach(p *tenancy.Principal, namespace string, touched []Access) error {
	for _, access := range touched {
		where := namespace
		if access.Tenant {
			where = ""
		}
		if err := p.Check(access.Action, where, access.Names); err != nil {
			return err
		}
	}
	return nil
}

func mayInspect(p *tenancy.Principal, namespace string, touched []Access) bool {
	for _, access := range touched {
		if !p.Permissions.Allow(tenancy.ActionInspect, namespace, access.Names) {
			return false
		}
	}
	return true
}

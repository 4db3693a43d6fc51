package procedure

import (
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/tenancy"
)

// Access is something that a request does, and for which its caller needs a permission.
type Access struct {
	// Action is what is done.
	Action tenancy.Action
	// Names are what it is done to, as permissions go by them.
	Names tenancy.Span
	// Tenant says that it takes the permission in all namespaces.
	Tenant bool
}

// On is to do something to what has a name.
func On(action tenancy.Action, name string) Access {
	return Access{Action: action, Names: tenancy.OneKey([]byte(name))}
}

// OfOne declares an operation on what a request names, which takes the permission on that name.
func OfOne[R proto.Message](number uint8, level uint32, action tenancy.Action, name func(R) string, check func(R) error) Declaration[R] {
	return Declaration[R]{Number: number, Level: level, Check: check, Access: func(req R) []Access {
		return []Access{On(action, name(req))}
	}}
}

// OfPage declares an operation that lists what there is, which takes the permission on all names that begin with the prefix.
func OfPage[R interface {
	proto.Message
	paged
}](number uint8, level uint32, action tenancy.Action, check func(R) error,
) Declaration[R] {
	return Declaration[R]{Number: number, Level: level, Check: check, Access: func(req R) []Access {
		return []Access{{Action: action, Names: tenancy.KeysWith([]byte(req.GetPrefix()))}}
	}}
}

// AllowEach refuses a principal that may not do all of this.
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

package etcd

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// Operators lists who may manage users and roles on this port, like etcd's root user.
type Operators struct {
	// Names are the operators who may log in with their credentials.
	Names []string
	// Certificates maps certificate common names to operator names.
	Certificates map[string]string
}

// operatorCalls maps the procedures that operators may call to their minimum roles.
//
//nolint:gochecknoglobals // a table that nothing changes
var operatorCalls = map[string]adminv1.OperatorRole{
	"Cluster/MemberList":        signin.RoleViewer,
	"Auth/AuthStatus":           signin.RoleViewer,
	"Auth/AuthEnable":           signin.RoleViewer, // authentication is always enabled
	"Auth/AuthDisable":          signin.RoleViewer, // always rejected
	"Auth/UserGet":              signin.RoleViewer,
	"Auth/UserList":             signin.RoleViewer,
	"Auth/RoleGet":              signin.RoleViewer,
	"Auth/RoleList":             signin.RoleViewer,
	"Auth/UserAdd":              signin.RoleOperator,
	"Auth/UserChangePassword":   signin.RoleOperator,
	"Auth/UserGrantRole":        signin.RoleOperator,
	"Auth/UserRevokeRole":       signin.RoleOperator,
	"Auth/RoleAdd":              signin.RoleOperator,
	"Auth/RoleDelete":           signin.RoleOperator,
	"Auth/RoleGrantPermission":  signin.RoleOperator,
	"Auth/RoleRevokePermission": signin.RoleOperator,
	"KV/Range":                  signin.RoleOperator, // this role can create tenant API keys anyway
	"KV/Put":                    signin.RoleOperator,
	"KV/DeleteRange":            signin.RoleOperator,
	"Auth/UserDelete":           signin.RoleOwner, // it deletes a tenant
}

// operator returns the calling operator, or nil if the caller does not claim to be one.
func (d *resolver) operator(ctx context.Context) (*signin.Operator, error) {
	if len(d.operators.Names) == 0 {
		return nil, nil //nolint:nilnil // the caller is a tenant
	}
	if text := tokenOf(ctx); text != "" {
		return d.operatorByKey(ctx, text)
	}
	p, ok := peer.FromContext(ctx)
	request, _ := ctx.Value(requestKey{}).(*http.Request)
	if !ok || request != nil && intercept.FromPage(request) {
		return nil, nil //nolint:nilnil // identify rejects it
	}
	name, ok := d.operators.Certificates[commonName(p)]
	if !ok {
		return nil, nil //nolint:nilnil // the caller is a tenant
	}
	operator, err := d.auth.VouchedOperator(ctx, d.catalog, name)
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		return nil, status.Errorf(codes.PermissionDenied,
			"flotilla: the certificate maps to the operator %s, who does not exist or has expired: see `flotilla operator list`", name)
	}
	return &operator.Operator, authFailed(d.auth.UseCertificate(ctx, err))
}

// operatorByKey authenticates an operator. It returns nil if text is not a credential for one of this port's operators.
func (d *resolver) operatorByKey(ctx context.Context, text string) (*signin.Operator, error) {
	key, malformed := auth.ParseOperatorKey(text)
	if malformed != nil || !slices.Contains(d.operators.Names, key.Name()) {
		return nil, nil //nolint:nilnil,nilerr // it is looked up as a tenant's
	}
	operator, err := d.auth.OperatorByKey(ctx, d.catalog, key, d.address(ctx))
	return &operator.Operator, err
}

// handleOperator runs an operator's call if the role allows it.
func (s *Server) handleOperator(ctx context.Context, c *call) (any, error) {
	o, actor, procedure := c.operator, "operator:"+c.operator.Name, strings.TrimPrefix(c.Procedure, "/etcdserverpb.")
	access.From(ctx).By("", actor)
	least, ok := operatorCalls[procedure]
	if !ok {
		return nil, notForOperators(c.Procedure)
	}
	if o.Role < least {
		return nil, status.Errorf(codes.PermissionDenied, "flotilla: %s requires the role %s, but the operator %s has the role %s",
			procedure, signin.RoleName(least), o.Name, signin.RoleName(o.Role))
	}
	ctx, cancel := context.WithTimeout(ctx, intercept.TimeoutMax)
	defer cancel()
	ctx = audit.WithAct(ctx, audit.Act{Actor: actor, Address: c.Peer, RequestID: c.ID(), Procedure: "etcd." + strings.ReplaceAll(procedure, "/", ".")})
	if strings.HasPrefix(procedure, "KV/") {
		return s.handleInHome(ctx, c.request, c.handler)
	}
	return c.handler(context.WithValue(ctx, callerKey{}, &caller{operator: true}), c.request)
}

// notForOperators rejects a procedure that requires a namespace.
func notForOperators(method string) error {
	return status.Errorf(codes.Unimplemented,
		"flotilla: %s is not available to operators, who can only manage users and roles, and get, put and delete keys under /NAME/: call it as a user",
		method[strings.LastIndexByte(method, '/')+1:])
}

// authFailed converts a failed login to etcd's generic authentication error.
func authFailed(err error) error {
	if errors.Is(err, tenancy.ErrUnauthenticated) || errors.Is(err, etcdusers.ErrUserNotFound) {
		return rpctypes.ErrGRPCAuthFailed
	}
	return err
}

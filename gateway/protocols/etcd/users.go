package etcd

import (
	"bytes"
	"context"
	"crypto/rand"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// Operators manage users and roles. The catalog maps each user to a tenant. See placement/catalog/etcdusers/user.go.

const (
	// rootName is the user and the role that may do everything in etcd.
	rootName = "root"
	// grantedBytesMax bounds the prefix of a permission, which is kept in its tenant's record.
	grantedBytesMax = 512
)

// manage runs an operator-only procedure, and returns the response header.
func (s *authServer) manage(ctx context.Context, what string, run func(*catalog.Catalog) error) (*pb.ResponseHeader, error) {
	c := callerFrom(ctx)
	if !c.operator {
		return nil, status.Errorf(codes.Unimplemented, "flotilla: %s is available only to the operators in --etcd-operators: "+
			"a tenant's users are API keys, which `flotilla key create`, `list` and `revoke` manage", what)
	}
	return s.header(c, 0), run(s.cfg.Catalog)
}

// AuthEnable implements Auth: authentication is always on.
func (s *authServer) AuthEnable(ctx context.Context, _ *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	header, err := s.manage(ctx, "AuthEnable", func(*catalog.Catalog) error { return nil })
	return &pb.AuthEnableResponse{Header: header}, err
}

// AuthDisable implements Auth. It always fails.
func (*authServer) AuthDisable(context.Context, *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	return nil, unmapped("AuthDisable", "the credential identifies the tenant")
}

// UserAdd implements Auth.
func (s *authServer) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (*pb.AuthUserAddResponse, error) {
	header, err := s.manage(ctx, "UserAdd", func(c *catalog.Catalog) error {
		if err := s.checkUserName(r.GetName()); err != nil {
			return err
		}
		text := r.GetPassword()
		if r.GetOptions().GetNoPassword() {
			text = ""
		}
		password, err := s.password(ctx, text, r.GetHashedPassword())
		if err != nil {
			return err
		}
		return c.AddEtcdUser(ctx, r.GetName(), password, s.resolver.namespaces.all())
	})
	return &pb.AuthUserAddResponse{Header: header}, err
}

// UserGet implements Auth.
func (s *authServer) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	var roles []string
	header, err := s.manage(ctx, "UserGet", func(c *catalog.Catalog) (err error) {
		roles, err = c.EtcdUserRoles(ctx, cut(r.GetName()))
		return err
	})
	return &pb.AuthUserGetResponse{Header: header, Roles: roles}, err
}

// UserList implements Auth.
func (s *authServer) UserList(ctx context.Context, _ *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	var users []string
	header, err := s.manage(ctx, "UserList", func(c *catalog.Catalog) (err error) {
		users, err = c.ListEtcdUsers(ctx)
		return err
	})
	return &pb.AuthUserListResponse{Header: header, Users: users}, err
}

// UserDelete implements Auth. Unlike etcd, it also deletes the user's tenant, unless one of the user's roles still covers some of its keys.
func (s *authServer) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	header, err := s.manage(ctx, "UserDelete", func(c *catalog.Catalog) error { return c.DeleteEtcdUser(ctx, cut(r.GetName())) })
	return &pb.AuthUserDeleteResponse{Header: header}, err
}

// UserChangePassword implements Auth. An empty password removes the user's password.
func (s *authServer) UserChangePassword(ctx context.Context, r *pb.AuthUserChangePasswordRequest) (*pb.AuthUserChangePasswordResponse, error) {
	header, err := s.manage(ctx, "UserChangePassword", func(c *catalog.Catalog) error {
		password, err := s.password(ctx, r.GetPassword(), r.GetHashedPassword())
		if err != nil {
			return err
		}
		return c.SetEtcdPassword(ctx, cut(r.GetName()), password)
	})
	return &pb.AuthUserChangePasswordResponse{Header: header}, err
}

// UserGrantRole implements Auth.
func (s *authServer) UserGrantRole(ctx context.Context, r *pb.AuthUserGrantRoleRequest) (*pb.AuthUserGrantRoleResponse, error) {
	header, err := s.manage(ctx, "UserGrantRole", func(c *catalog.Catalog) error {
		if r.GetRole() == rootName {
			return errRoot
		}
		return c.GrantEtcdRole(ctx, cut(r.GetUser()), cut(r.GetRole()))
	})
	return &pb.AuthUserGrantRoleResponse{Header: header}, err
}

// UserRevokeRole implements Auth.
func (s *authServer) UserRevokeRole(ctx context.Context, r *pb.AuthUserRevokeRoleRequest) (*pb.AuthUserRevokeRoleResponse, error) {
	header, err := s.manage(ctx, "UserRevokeRole", func(c *catalog.Catalog) error { return c.RevokeEtcdRole(ctx, cut(r.GetName()), r.GetRole()) })
	return &pb.AuthUserRevokeRoleResponse{Header: header}, err
}

// RoleAdd implements Auth.
func (s *authServer) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	header, err := s.manage(ctx, "RoleAdd", func(c *catalog.Catalog) error {
		switch r.GetName() {
		case "":
			return rpctypes.ErrGRPCRoleEmpty
		case rootName:
			return errRoot
		}
		if err := checkName("role", r.GetName()); err != nil {
			return err
		}
		return c.AddEtcdRole(ctx, r.GetName())
	})
	return &pb.AuthRoleAddResponse{Header: header}, err
}

// RoleGet implements Auth.
func (s *authServer) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	var permissions []*authpb.Permission
	header, err := s.manage(ctx, "RoleGet", func(c *catalog.Catalog) error {
		role, err := c.EtcdRole(ctx, cut(r.GetRole()))
		for _, p := range role.GetPermissions() {
			permissions = append(permissions, etcdPermission(p))
		}
		return err
	})
	return &pb.AuthRoleGetResponse{Header: header, Perm: permissions}, err
}

// RoleList implements Auth.
func (s *authServer) RoleList(ctx context.Context, _ *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	var roles []string
	header, err := s.manage(ctx, "RoleList", func(c *catalog.Catalog) (err error) {
		roles, err = c.ListEtcdRoles(ctx)
		return err
	})
	return &pb.AuthRoleListResponse{Header: header, Roles: roles}, err
}

// RoleDelete implements Auth.
func (s *authServer) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	header, err := s.manage(ctx, "RoleDelete", func(c *catalog.Catalog) error { return c.DeleteEtcdRole(ctx, cut(r.GetRole())) })
	return &pb.AuthRoleDeleteResponse{Header: header}, err
}

// RoleGrantPermission implements Auth, for prefixes.
func (s *authServer) RoleGrantPermission(ctx context.Context, r *pb.AuthRoleGrantPermissionRequest) (*pb.AuthRoleGrantPermissionResponse, error) {
	header, err := s.manage(ctx, "RoleGrantPermission", func(c *catalog.Catalog) error {
		p := r.GetPerm()
		prefix, ok := prefixOf(p.GetKey(), p.GetRangeEnd())
		switch kind := p.GetPermType(); {
		case p == nil:
			return rpctypes.ErrGRPCPermissionNotGiven
		case kind < authpb.Permission_READ || kind > authpb.Permission_READWRITE:
			return rpctypes.ErrGRPCInvalidAuthMgmt
		case !ok:
			return unmapped("a permission on one key, or on a range that is not a prefix,", "grant it with --prefix")
		case len(prefix) > grantedBytesMax:
			return status.Errorf(codes.InvalidArgument, "flotilla: the prefix of a permission can have at most %d bytes", grantedBytesMax)
		}
		return c.GrantEtcdPermission(ctx, cut(r.GetName()), &internalv1.EtcdPermission{
			Prefix: prefix, Read: p.GetPermType() != authpb.Permission_WRITE, Write: p.GetPermType() != authpb.Permission_READ,
		})
	})
	return &pb.AuthRoleGrantPermissionResponse{Header: header}, err
}

// RoleRevokePermission implements Auth.
func (s *authServer) RoleRevokePermission(ctx context.Context, r *pb.AuthRoleRevokePermissionRequest) (*pb.AuthRoleRevokePermissionResponse, error) {
	header, err := s.manage(ctx, "RoleRevokePermission", func(c *catalog.Catalog) error {
		prefix, ok := prefixOf(r.GetKey(), r.GetRangeEnd())
		if !ok {
			return etcdusers.ErrPermissionNotGranted
		}
		return c.RevokeEtcdPermission(ctx, cut(r.GetRole()), prefix)
	})
	return &pb.AuthRoleRevokePermissionResponse{Header: header}, err
}

// unmapped rejects an etcd feature that tenants lack.
func unmapped(what, advice string) error {
	return status.Errorf(codes.Unimplemented, "flotilla: %s is not supported: %s", what, advice)
}

var errRoot = unmapped("a user or role named root", "use an operator instead: see `flotilla operator create` and --etcd-operators")

// cut truncates a name for lookup, so that an overlong name is simply not found.
func cut(name string) string { return name[:min(len(name), etcdusers.NameBytesMax+1)] }

// checkName rejects a new name that cannot be displayed as is.
func checkName(what, name string) error {
	if len(name) > etcdusers.NameBytesMax || !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return status.Errorf(codes.InvalidArgument, "flotilla: the name of a %s can have at most %d bytes of printable text", what, etcdusers.NameBytesMax)
	}
	return nil
}

// checkUserName rejects a name that has another identity in a certificate. Kamaji signs a certificate for
// each user that it adds, and a control plane's creator chooses the name.
func (s *authServer) checkUserName(name string) error {
	switch {
	case name == "":
		return rpctypes.ErrGRPCUserEmpty
	case name == rootName:
		return errRoot
	case s.cfg.Operators.Certificates[name] != "":
		return status.Error(codes.InvalidArgument, "flotilla: this name is reserved for an operator's certificate: choose another name")
	case strings.Contains(name, "/") || auth.ValidID(name):
		return status.Error(codes.InvalidArgument,
			"flotilla: names with a slash, or with exactly 16 characters from a-z and 2-7, are reserved for API keys: choose another name")
	}
	return checkName("user", name)
}

// password returns a new password's stored form.
func (s *authServer) password(ctx context.Context, text, hashed string) (etcdusers.Password, error) {
	if hashed != "" {
		return etcdusers.Password{}, unmapped("a pre-hashed password", "send the password itself")
	}
	if text == "" {
		return etcdusers.Password{}, nil
	}
	salt := []byte(rand.Text())
	secret, err := s.resolver.auth.DeriveSecret(ctx, text, salt)
	return etcdusers.Password{Salt: salt, SecretHash: secret.Hash()}, err
}

// prefixOf converts a range to a prefix, if possible.
func prefixOf(key, end []byte) (prefix []byte, ok bool) {
	if isFromKey(end) && (len(key) == 0 || isFromKey(key)) {
		return nil, true
	}
	if home, ok := etcdusers.HomeOf(key); ok && len(key) == len(home)+2 && string(end) == `\0` {
		return key, true // older versions of Kamaji end a prefix with these two characters
	}
	return key, len(key) > 0 && bytes.Equal(end, rangeEndOf(key))
}

// rangeEndOf is the end of a prefix as etcd's clients write it.
func rangeEndOf(prefix []byte) []byte {
	if end := tenancy.KeysWith(prefix).End; len(end) > 0 {
		return end
	}
	return []byte{0}
}

func etcdPermission(p *internalv1.EtcdPermission) *authpb.Permission {
	shown := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: p.GetPrefix(), RangeEnd: rangeEndOf(p.GetPrefix())}
	if len(shown.GetKey()) == 0 {
		shown.Key = []byte{0}
	}
	if !p.GetWrite() {
		shown.PermType = authpb.Permission_READ
	} else if !p.GetRead() {
		shown.PermType = authpb.Permission_WRITE
	}
	return shown
}

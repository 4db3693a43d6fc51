package etcd

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// authServer serves etcdserverpb.Auth. This file handles logins, and users.go manages users and roles.
type authServer struct {
	pb.UnimplementedAuthServer
	*Server
}

// Authenticate implements Auth. An unknown key and a wrong secret have the same timing and error.
func (s *authServer) Authenticate(ctx context.Context, req *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	response, err := s.login(ctx, req)
	if errors.Is(err, rpctypes.ErrGRPCAuthFailed) && s.namesOwnTenant(ctx, req) {
		return nil, status.Errorf(codes.InvalidArgument, "%s: the user name must include a namespace, such as %s/%s",
			rpctypes.ErrorDesc(err), req.GetName(), tenancy.DefaultNamespace)
	}
	return response, err
}

// namesOwnTenant reports whether the password is a valid API key, and the user name is only the name of its tenant.
// Other callers get no hint, which could reveal that a tenant exists.
func (s *authServer) namesOwnTenant(ctx context.Context, req *pb.AuthenticateRequest) bool {
	key, err := auth.ParseAPIKey(req.GetPassword())
	if err != nil || key.ID() == req.GetName() || tenancy.ValidateName("tenant", req.GetName()) != nil {
		return false
	}
	principal, err := s.resolver.auth.Credential(ctx, req.GetPassword(), s.resolver.address(ctx))
	return err == nil && string(principal.Tenant) == req.GetName()
}

func (s *authServer) login(ctx context.Context, req *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	text := req.GetPassword()
	operator, err := s.resolver.operatorByKey(ctx, text)
	switch {
	case err != nil:
		return nil, authFailed(err)
	case req.GetName() == "", operator != nil && req.GetName() != operator.Name && req.GetName() != rootName:
		return nil, rpctypes.ErrGRPCAuthFailed
	case operator != nil:
		return &pb.AuthenticateResponse{Header: s.header(&caller{}, 0), Token: text}, nil
	}
	u, err := intercept.ParseUser(req.GetName())
	if err != nil {
		u.Namespace = tenancy.DefaultNamespace
		if text, err = s.resolver.auth.EtcdPassword(ctx, req.GetName(), text, s.resolver.address(ctx), s.resolver.user); err != nil {
			return nil, authFailed(err)
		}
	}
	// The password may be only the key's secret, which can happen to start like a token.
	if key := "flk_" + u.KeyID + "_" + text; u.KeyID != "" && isAPIKey(key) {
		text = key
	}
	principal, err := s.resolver.auth.Credential(ctx, text, s.resolver.address(ctx))
	if errors.Is(err, tenancy.ErrUnauthenticated) || err == nil &&
		(u.Tenant != "" && u.Tenant != principal.Tenant || u.KeyID != "" && u.KeyID != principal.KeyID) {
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	if err != nil {
		return nil, err
	}
	place, err := s.resolver.placeOf(tenancy.NewContext(ctx, principal), principal, s.resolver.namespaces.of(ctx, u.Namespace))
	if err != nil {
		return nil, err
	}
	c := &caller{principal: principal, namespace: u.Namespace, place: place}
	return &pb.AuthenticateResponse{Header: s.header(c, 0), Token: formatToken(text, u.Namespace)}, nil
}

func isAPIKey(text string) bool {
	_, err := auth.ParseAPIKey(text)
	return err == nil
}

// AuthStatus implements Auth: authentication is always on.
func (s *authServer) AuthStatus(ctx context.Context, _ *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	return &pb.AuthStatusResponse{Header: s.header(callerFrom(ctx), 0), Enabled: true, AuthRevision: 1}, nil
}

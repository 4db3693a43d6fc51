package sso

import (
	"context"
	"errors"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	errSessionEnded = intercept.SessionError("the session has expired or was revoked")
	errNoRole       = intercept.SessionError("no role matches the session any more")
)

type sessionRef struct {
	tenant tenancy.TenantID
	id     string
}

// cachedPerson saves matching the roles on each request.
type cachedPerson struct {
	version, refreshedMS uint64
	person               *intercept.Person
}

// Verify implements intercept.Sessions.
func (s *Service) Verify(ctx context.Context, key auth.SessionKey) (*intercept.Person, error) {
	session, err := s.lookUp(ctx, key.Tenant, key.ID)
	if err != nil {
		return nil, err
	}
	if !key.Matches(session.GetSecretHash()) {
		return nil, errSessionEnded
	}
	return s.personOf(ctx, key.Tenant, session)
}

// Person implements intercept.Sessions.
func (s *Service) Person(ctx context.Context, tenant tenancy.TenantID, id string) (*intercept.Person, error) {
	session, err := s.lookUp(ctx, tenant, id)
	if err != nil {
		return nil, err
	}
	return s.personOf(ctx, tenant, session)
}

// Confirm implements intercept.Sessions.
func (s *Service) Confirm(ctx context.Context, tenant tenancy.TenantID, id string) (*intercept.Person, error) {
	session, err := s.lookUp(ctx, tenant, id)
	if err == nil && len(session.GetRefreshToken()) > 0 {
		ref := sessionRef{tenant, id}
		session, err = s.refreshNow(ctx, ref)
		s.people.Remove(ref) // two refreshes can start in the same millisecond
	}
	if err != nil {
		return nil, err
	}
	return s.personOf(ctx, tenant, session)
}

func (s *Service) lookUp(ctx context.Context, tenant tenancy.TenantID, id string) (signin.Session, error) {
	session, err := s.cfg.Catalog.Session(ctx, tenant, id)
	if err == nil && len(session.GetSecretHash()) == 0 { // the device may just have collected it through another node
		session, err = s.cfg.Catalog.ChangeSession(ctx, tenant, id, func(signin.Session) bool { return false })
	}
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		err = errSessionEnded
	}
	return session, err
}

func (s *Service) personOf(ctx context.Context, tenant tenancy.TenantID, session signin.Session) (*intercept.Person, error) {
	settings, err := s.cfg.Catalog.SSO(ctx, tenant)
	if err != nil {
		return nil, err
	}
	if !s.active(settings, session) {
		return nil, errSessionEnded
	}
	ref := sessionRef{tenant, session.ID}
	if session, err = s.fresh(ctx, ref, session); err != nil {
		return nil, err
	}
	if cached, ok := s.people.Get(ref); ok && cached.version == settings.GetVersion() && cached.refreshedMS == session.GetRefreshTimeMs() {
		return cached.person, nil
	}
	g := grantOf(settings.GetProvider(), session.GetClaims())
	if len(g.roles) == 0 {
		return nil, errNoRole
	}
	person := &intercept.Person{
		Session: session.ID, Name: session.GetPerson(), Permissions: g.permissions, Role: g.operatorRole,
		KeepsNamespaces: settings.GetKeepsNamespaces(), Expire: timeOf(session.GetExpireTimeMs()),
	}
	s.people.Add(ref, cachedPerson{settings.GetVersion(), session.GetRefreshTimeMs(), person})
	return person, nil
}

// unexpired reports whether a session has not ended and belongs to the current provider. The registration is random, so a
// new tenant with an old name inherits no sessions.
func (s *Service) unexpired(settings *internalv1.SSORecord, session signin.Session) bool {
	return session.GetRegistration() == settings.GetRegistration() && session.GetDenial() == "" &&
		milliseconds(s.cfg.Now()) < session.GetExpireTimeMs()
}

// active reports whether a session can be used now. A session that is dated in the future would outlast its lifetime, so it
// is rejected. It can still be listed and revoked, because it will be valid later, and other nodes' clocks may already accept it.
func (s *Service) active(settings *internalv1.SSORecord, session signin.Session) bool {
	return s.unexpired(settings, session) && !clustertime.InFuture(timeOf(session.GetCreateTimeMs()), s.cfg.Now())
}

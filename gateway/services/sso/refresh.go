package sso

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// refreshAfter is the age of a session's claims from which a request starts a refresh in the background.
	refreshAfter = 5 * time.Minute
	// claimsAgeMax is the age from which a request must wait for the refresh.
	claimsAgeMax = 15 * time.Minute
	// refreshTimeout limits a refresh. refreshLock is longer, to allow for clock skew, and is also the delay after a failure.
	refreshTimeout = 25 * time.Second
	refreshLock    = 30 * time.Second
	// refreshPoll is how often a node checks on another node's refresh.
	refreshPoll = 100 * time.Millisecond
)

// A refresh is shared by all of a node's requests for one session.
type refresh struct {
	// forced means that it calls the provider even if the claims are recent.
	forced  bool
	done    chan struct{}
	session signin.Session
	err     error
}

// fresh returns a session whose claims are younger than claimsAgeMax.
func (s *Service) fresh(ctx context.Context, ref sessionRef, session signin.Session) (signin.Session, error) {
	switch age := s.age(session); {
	case age < refreshAfter:
		return session, nil
	case age < claimsAgeMax:
		if len(session.GetRefreshToken()) > 0 && !s.locked(session) {
			_, _ = s.startRefresh(ctx, ref, false) // a later request tries again
		}
		return session, nil
	case session.GetRefreshFailed() && s.locked(session):
		return session, intercept.ErrUnconfirmed
	}
	r, err := s.startRefresh(ctx, ref, false)
	if err != nil {
		return session, err
	}
	select {
	case <-ctx.Done():
		return session, ctx.Err()
	case <-r.done:
	}
	if r.err == nil && s.age(r.session) >= claimsAgeMax {
		return session, intercept.ErrUnconfirmed
	}
	return r.session, r.err
}

// refreshNow returns the result of a refresh that starts after the call. An earlier one may have missed a change at the provider.
func (s *Service) refreshNow(ctx context.Context, ref sessionRef) (signin.Session, error) {
	s.mu.Lock()
	earlier := s.refreshing[ref]
	s.mu.Unlock()
	for {
		r, err := s.startRefresh(ctx, ref, true)
		if err != nil {
			return signin.Session{}, err
		}
		select {
		case <-ctx.Done():
			return signin.Session{}, ctx.Err()
		case <-r.done:
		}
		switch {
		case r == earlier || !r.forced:
		case r.err == nil && r.session.GetRefreshFailed():
			return r.session, intercept.ErrCannotConfirm
		default:
			return r.session, r.err
		}
	}
}

// age returns the age of a session's claims. If a clock that was ahead has dated them, their age is unknown, so they must be refreshed.
func (s *Service) age(session signin.Session) time.Duration {
	now, refreshed := s.cfg.Now(), timeOf(session.GetRefreshTimeMs())
	if clustertime.InFuture(refreshed, now) {
		return claimsAgeMax
	}
	return now.Sub(refreshed)
}

func (s *Service) locked(session signin.Session) bool {
	return !clustertime.TimedOut(timeOf(session.GetLockedUntilMs()), refreshLock, s.cfg.Now())
}

// startRefresh returns the session's running refresh, or starts one. It outlives the request, because the provider's
// response may have the only valid refresh token.
func (s *Service) startRefresh(ctx context.Context, ref sessionRef, forced bool) (*refresh, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.refreshing[ref]; r != nil {
		return r, nil
	}
	if s.stopped {
		return nil, shards.ErrStopping
	}
	release, err := s.refreshes.take(ref.tenant)
	if err != nil {
		return nil, err
	}
	r := &refresh{forced: forced, done: make(chan struct{})}
	s.refreshing[ref] = r
	s.running.Go(func() {
		r.session, r.err = s.refresh(audit.WithAct(context.WithoutCancel(ctx), audit.Act{Procedure: "sso.Refresh"}), ref, forced)
		if errors.Is(r.err, tenancy.ErrUnauthenticated) && !errors.As(r.err, new(intercept.SessionError)) {
			r.err = errSessionEnded // the session or its provider was deleted
		}
		release()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.refreshing, ref)
		close(r.done)
	})
	return r, nil
}

// refresh refreshes a session, or waits for the node that does. Providers that rotate refresh tokens treat a second
// use as theft, so a node first locks the session in the catalog.
func (s *Service) refresh(ctx context.Context, ref sessionRef, forced bool) (session signin.Session, err error) {
	defer intercept.Recovered(&err)
	waiting, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	for {
		var mine bool
		session, err = s.cfg.Catalog.ChangeSession(waiting, ref.tenant, ref.id, func(stored signin.Session) bool {
			if mine = (forced || s.age(stored) >= refreshAfter) && !s.locked(stored); mine {
				stored.LockedUntilMs, stored.RefreshFailed = milliseconds(s.cfg.Now().Add(refreshLock)), false
			}
			return mine
		})
		switch {
		case err != nil, session.GetRefreshFailed(), !mine && !forced && s.age(session) < refreshAfter:
			return session, err
		case mine:
			return s.refreshLocked(ctx, ref.tenant, session)
		}
		if !pacing.Sleep(waiting, refreshPoll) {
			if forced {
				return session, waiting.Err()
			}
			return session, nil
		}
	}
}

func (s *Service) refreshLocked(ctx context.Context, tenant tenancy.TenantID, session signin.Session) (signin.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	r, err := s.realm(ctx, tenant)
	if err != nil {
		return session, err
	}
	var who identity
	started := s.cfg.Now()
	c, failure := s.client(ctx, r)
	if failure == nil {
		who, failure = c.refresh(ctx, session.SSOSessionRecord)
	}
	end := func(why string) (signin.Session, error) {
		return session, errors.Join(intercept.SessionError("the session has ended: "+why), s.cfg.Catalog.DeleteSessions(ctx, tenant, "session ended: "+why, session))
	}
	switch {
	case errors.As(failure, new(rejectionError)):
		return end(failure.Error())
	case failure != nil:
		s.cfg.Log.Info("failed to refresh a session", "tenant", tenant, "session", session.ID, "err", failure)
	case len(grantOf(r.GetProvider(), who.claims).roles) == 0:
		return end(explainNoRole(r.GetProvider(), who.claims))
	}
	return s.cfg.Catalog.ChangeSession(ctx, tenant, session.ID, func(stored signin.Session) bool {
		if who.refreshToken != nil {
			stored.RefreshToken = who.refreshToken
		}
		if stored.RefreshFailed = failure != nil; stored.GetRefreshFailed() {
			stored.RefreshError = fmt.Sprintf("%.500s", strings.ToValidUTF8(failure.Error(), ""))
		} else {
			stored.Claims, stored.RefreshTimeMs, stored.LockedUntilMs, stored.RefreshError = who.claims, milliseconds(started), 0, ""
		}
		return true
	})
}

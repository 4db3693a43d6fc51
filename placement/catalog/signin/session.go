package signin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// sessionsMax limits a tenant's sessions. One transaction must be able to delete all of them.
	sessionsMax = 1000
	// sessionsOfPersonMax keeps one person from using up sessionsMax. A further sign-in replaces a session: see toReplace.
	sessionsOfPersonMax = 20
	// SessionsLock is the name of an empty record that each sign-in rewrites, so that concurrent sign-ins cannot exceed the limits.
	SessionsLock = "lock"
)

// A Session is a person's session. It may have expired.
type Session struct {
	*internalv1.SSOSessionRecord
	ID string
}

// Session looks up a session, using the cache, or returns tenancy.ErrUnauthenticated. The record must not be modified.
func (c *Providers) Session(ctx context.Context, tenant tenancy.TenantID, id string) (Session, error) {
	return store.Find(ctx, c.store, store.SessionKey(tenant, id), tenancy.ErrUnauthenticated, func(r *internalv1.SSOSessionRecord) (Session, error) {
		return Session{r, strings.Clone(id)}, nil
	})
}

// VisitSessions calls visit for each of a tenant's sessions. A tenant's provider controls the size of the claims, and
// all sessions together can take 100 MB when decoded, so visit must not keep them.
func (c *Providers) VisitSessions(ctx context.Context, tenant tenancy.TenantID, visit func(Session)) error {
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.SessionPrefix(tenant)}, func(id string, r store.Record[*internalv1.SSOSessionRecord]) error {
		if id != SessionsLock {
			visit(Session{r.Message, id})
		}
		return nil
	})
	return err
}

// Sessions lists a tenant's sessions, newest first, without their claims and refresh tokens.
func (c *Providers) Sessions(ctx context.Context, tenant tenancy.TenantID) ([]Session, error) {
	list, _, err := c.sessions(ctx, tenant)
	return list, err
}

func (c *Providers) sessions(ctx context.Context, tenant tenancy.TenantID) (list []Session, lock uint64, err error) {
	_, err = c.store.List(ctx, store.Span{Prefix: store.SessionPrefix(tenant)}, func(id string, kv *flotillav1.KeyValue) error {
		if id == SessionsLock {
			lock = kv.GetModRevision()
			return nil
		}
		r, err := store.Decode("session", WithoutProviderData(kv.GetValue()), &internalv1.SSOSessionRecord{})
		list = append(list, Session{r, id})
		return err
	})
	slices.SortStableFunc(list, func(a, b Session) int { return cmp.Compare(b.GetCreateTimeMs(), a.GetCreateTimeMs()) })
	return list, lock, err
}

// WithoutProviderData removes the large fields from an encoded session, which is much faster than decoding them.
func WithoutProviderData(encoded []byte) (kept []byte) {
	fields := (*internalv1.SSOSessionRecord)(nil).ProtoReflect().Descriptor().Fields()
	large := []protowire.Number{fields.ByName("claims").Number(), fields.ByName("user_info_claims").Number(), fields.ByName("refresh_token").Number()}
	for len(encoded) > 0 {
		number, _, size := protowire.ConsumeField(encoded)
		if size < 0 {
			return encoded // decoding reports the error
		}
		if !slices.Contains(large, number) {
			kept = append(kept, encoded[:size]...)
		}
		encoded = encoded[size:]
	}
	return kept
}

// CreateSession stores a session with an audit log entry. It also deletes the tenant's expired sessions, so that no
// background task is needed. It returns a *tenancy.AlreadyExistsError, a *tenancy.QuotaError, or
// tenancy.ErrUnauthenticated if the session's provider has been replaced.
func (c *Providers) CreateSession(ctx context.Context, tenant tenancy.TenantID, s Session, detail string) error {
	return store.RetryConflicts(ctx, func() error {
		var t store.Txn
		owner, err := c.expectOwner(ctx, &t, tenant)
		if err != nil {
			return err
		}
		settings, err := store.Read(ctx, c.store, ssoKey(tenant), &internalv1.IssuersRecord{})
		if err != nil {
			return err
		}
		if settings.Message.GetSso().GetRegistration() != s.GetRegistration() {
			return tenancy.ErrUnauthenticated
		}
		list, lock, err := c.sessions(ctx, tenant)
		if err != nil {
			return err
		}
		all, own := 1, []Session(nil)
		for _, other := range list {
			// At the limit, waiting for the time to be confirmed would block sign-ins.
			expired := c.clock.MayDelete(other.GetExpireTimeMs()) || len(list) >= sessionsMax && other.GetExpireTimeMs() <= c.clock.NowMS()
			switch {
			case other.ID == s.ID:
				return &tenancy.AlreadyExistsError{What: "session", Name: s.ID}
			case expired, other.GetRegistration() != s.GetRegistration():
				t.Remove(store.SessionKey(tenant, other.ID))
				continue
			case other.GetSubject() == s.GetSubject():
				own = append(own, other)
			}
			all++
		}
		if len(own) >= sessionsOfPersonMax {
			t.Remove(store.SessionKey(tenant, toReplace(own, s).ID))
			all--
		}
		if all > sessionsMax {
			return &tenancy.QuotaError{Limit: "sessions", Value: sessionsMax}
		}
		t.Expect(ssoKey(tenant), settings.Revision)
		t.Replace(store.SessionKey(tenant, SessionsLock), lock, nil)
		t.Put(store.SessionKey(tenant, s.ID), s.SSOSessionRecord)
		return c.audit.Commit(ctx, &t, owner, s.GetPerson(), detail)
	})
}

// RestoreSessions adds the sessions of a backup that still belong to the tenant's provider, as far as sessionsMax allows.
func (c *Providers) RestoreSessions(ctx context.Context, tenant tenancy.TenantID, backup []Session) error {
	settings, err := store.Read(ctx, c.store, ssoKey(tenant), &internalv1.IssuersRecord{})
	if err != nil || settings.Message.GetSso().GetProvider() == nil {
		return err
	}
	list, lock, err := c.sessions(ctx, tenant)
	if err != nil {
		return err
	}
	var t store.Txn
	for _, s := range backup {
		valid := s.GetRegistration() == settings.Message.GetSso().GetRegistration() && s.GetExpireTimeMs() > c.clock.NowMS()
		if valid && len(list) < sessionsMax && !slices.ContainsFunc(list, func(other Session) bool { return other.ID == s.ID }) {
			t.Put(store.SessionKey(tenant, s.ID), s.SSOSessionRecord)
			list = append(list, s)
		}
	}
	if len(t.Keys) == 0 {
		return nil
	}
	t.Expect(ssoKey(tenant), settings.Revision)
	t.Replace(store.SessionKey(tenant, SessionsLock), lock, nil)
	return c.store.Commit(ctx, &t)
}

// toReplace chooses which of a person's sessions makes way for a new one. That is a session that no
// longer works, if there is one. Otherwise it belongs to the client with the most sessions, so that sign-ins to the
// console do not end the CLI's session, and it is the least recently used. Only a session in use is refreshed.
func toReplace(own []Session, next Session) Session {
	ofClient := map[string]int{next.GetClient(): 1}
	for _, s := range own {
		if s.GetDenial() != "" || s.GetExpireTimeMs() <= next.GetCreateTimeMs() {
			return s
		}
		ofClient[s.GetClient()]++
	}
	return slices.MinFunc(own, func(a, b Session) int {
		return cmp.Or(cmp.Compare(ofClient[b.GetClient()], ofClient[a.GetClient()]), cmp.Compare(a.GetRefreshTimeMs(), b.GetRefreshTimeMs()))
	})
}

// ChangeSession edits a session without an audit log entry, and returns its current state. edit reports whether it
// has changed the record, and may run several times. The error for a deleted session is tenancy.ErrUnauthenticated.
func (c *Providers) ChangeSession(ctx context.Context, tenant tenancy.TenantID, id string, edit func(Session) bool) (s Session, err error) {
	err = store.ChangeOne(ctx, c.store, store.SessionKey(tenant, id), func(r store.Record[*internalv1.SSOSessionRecord]) (bool, error) {
		if !r.Exists() {
			return false, tenancy.ErrUnauthenticated
		}
		s = Session{r.Message, id}
		return edit(s), nil
	})
	return s, err
}

// DeleteSessions deletes one or more sessions of the same person. why begins the audit log entry.
func (c *Providers) DeleteSessions(ctx context.Context, tenant tenancy.TenantID, why string, sessions ...Session) error {
	return store.RetryConflicts(ctx, func() error {
		var t store.Txn
		owner, err := c.expectOwner(ctx, &t, tenant)
		if err != nil {
			return err
		}
		ids := make([]string, len(sessions))
		for i, s := range sessions {
			ids[i] = s.ID
			t.Remove(store.SessionKey(tenant, s.ID))
		}
		return c.audit.Commit(ctx, &t, owner, sessions[0].GetPerson(), fmt.Sprintf("%s (session %s)", why, audit.JoinTruncated(ids, ", ", audit.ListBytesMax)))
	})
}

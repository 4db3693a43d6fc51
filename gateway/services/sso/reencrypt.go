package sso

import (
	"context"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// A Scan finds the client secrets and refresh tokens that depend on an old or missing master key.
type Scan struct {
	Catalog *catalog.Catalog
	// Reencrypt moves secrets to the current key instead of reporting them.
	Reencrypt bool
	// Now decides which sessions have expired.
	Now time.Time
}

// Tenant scans a tenant, or the operators if tenant is empty. If it has not finished by the deadline, it must be called again.
func (s Scan) Tenant(ctx context.Context, tenant tenancy.TenantID, deadline time.Time) (list []*adminv1.KeyDependent, finished bool, err error) {
	r := realm{tenant: tenant}
	if r.SSORecord, err = s.Catalog.ReadSSO(ctx, tenant); err != nil || r.GetProvider() == nil {
		return nil, true, err
	}
	if r.key, err = s.Catalog.ReadSecretsKey(ctx); err != nil {
		return nil, false, err
	}
	var survey secrets.Survey
	renew := func(scope string, encrypted *[]byte) (store bool) {
		survey = secrets.Survey{}
		*encrypted = survey.Add(r.key, scope, *encrypted)
		return s.Reencrypt && len(survey.Old) > 0
	}
	report := func(credential, ifMissing string) {
		if survey.Missing {
			list = append(list, &adminv1.KeyDependent{Tenant: string(tenant), Credential: credential, Advice: ifMissing})
		} else if !survey.Current() && !s.Reencrypt {
			list = append(list, &adminv1.KeyDependent{KeyIds: survey.Old, Tenant: string(tenant), Credential: credential})
		}
	}
	err = s.Catalog.ReencryptSSO(ctx, tenant, func(stored *internalv1.SSORecord) bool {
		return renew(secretScope(tenant, stored.GetProvider()), &stored.ClientSecret)
	})
	if err != nil {
		return nil, false, err
	}
	report("single sign-on provider", "set its client secret again")

	var outdated []string
	renewSession := func(session signin.Session) bool { return renew(r.scope("refresh"), &session.RefreshToken) }
	err = s.Catalog.VisitSessions(ctx, tenant, func(session signin.Session) {
		if session.GetExpireTimeMs() <= milliseconds(s.Now) || session.GetRegistration() != r.GetRegistration() {
			return
		}
		if renewSession(session) {
			outdated = append(outdated, session.ID)
		}
		report("session "+session.ID, "sign in again")
	})
	if err != nil {
		return nil, false, err
	}
	for i, id := range outdated {
		if i > 0 && time.Now().After(deadline) {
			return nil, false, nil
		}
		if _, err := s.Catalog.ChangeSession(ctx, tenant, id, renewSession); err != nil && !errors.Is(err, tenancy.ErrUnauthenticated) {
			return nil, false, err
		}
	}
	return list, true, nil
}

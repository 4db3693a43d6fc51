package push

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// surveySecrets finds the master keys that a target needs, and returns its secrets as encrypted with the current key.
func surveySecrets(key *secrets.Key, tenant tenancy.TenantID, record *internalv1.PushTargetRecord) (*secrets.Survey, *internalv1.PushTargetRecord) {
	scope := record.GetOwner().GetSecretScope()
	survey := &secrets.Survey{Missing: !isScopeOf(scope, tenant)}
	previous := survey
	if future(record.GetPreviousUntilMs()) == nil {
		previous = &secrets.Survey{} // an expired secret needs no key
	}
	return survey, &internalv1.PushTargetRecord{
		Secret: survey.Add(key, scope, record.GetSecret()), SecretHeaders: survey.Add(key, scope, record.GetSecretHeaders()),
		PreviousSecret: previous.Add(key, scope, record.GetPreviousSecret()),
	}
}

// Dependents returns a page of a namespace's targets that depend on an old or missing master key, and the queue to continue
// after, or "" at the end. With reencrypt, it moves their secrets to the current key instead, where possible. The page ends
// soon after the deadline. The caller must be an operator.
func (s *Sender) Dependents(
	ctx context.Context, ns namespaces.Stored, after string, reencrypt bool, deadline time.Time,
) (list []*adminv1.KeyDependent, next string, err error) {
	tenant, err := s.cfg.Catalog.Tenant(ctx, ns.Tenant)
	if err != nil {
		return nil, "", err
	}
	ctx = meter.Within(tenancy.NewContext(ctx, principalOf(tenant))) // the tenant's rate limits do not apply to an operator
	page, err := route.DoInternal[*internalv1.ListPushResponse](ctx, s.cfg.Exec, ns.ID, &internalv1.ListPushRequest{Namespace: ns.Name, After: after, Limit: resumedMax}, nil)
	if err != nil || len(page.GetViews()) == 0 {
		return nil, "", err
	}
	key, err := s.cfg.Catalog.ReadSecretsKey(ctx)
	if err != nil {
		return nil, "", err
	}
	for _, view := range page.GetViews() {
		if next != "" && time.Now().After(deadline) {
			return list, next, nil
		}
		next = view.GetQueue()
		survey, renewed := surveySecrets(key, ns.Tenant, view.GetRecord())
		d := &adminv1.KeyDependent{KeyIds: survey.Old, Tenant: string(ns.Tenant), Credential: "push target " + ns.Name + "/" + next}
		switch {
		case survey.Current():
			continue
		case survey.Missing:
			d.Advice = "set the target again, with its secrets"
		case reencrypt:
			_, err := route.DoInternal[*internalv1.ChangePushResponse](ctx, s.cfg.Exec, ns.ID, &internalv1.ChangePushRequest{
				Namespace: ns.Name, Queue: next, RequestId: rand.Text(), Change: internalv1.PushChange_PUSH_CHANGE_REENCRYPT,
				Record: renewed, IfVersion: new(view.GetRecord().GetVersion()),
			}, nil)
			if err == nil || errors.Is(err, queue.ErrPushTargetNotFound) {
				continue
			}
			d.Advice = "try again, because it could not be re-encrypted: " + err.Error()
		}
		list = append(list, d)
	}
	if !page.GetMore() {
		next = ""
	}
	return list, next, nil
}

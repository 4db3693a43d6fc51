package signin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// offboardedMax limits the keys, and separately the sessions, that one transaction revokes. A key takes five operations.
const offboardedMax = 128

var errOffboardsCaller = &refusal.Error{
	Reason: flotillav1.Reason_REASON_LOCKOUT, Code: codes.FailedPrecondition,
	Message: "the credential that you are using belongs to this person",
	Advice:  "sign in as another person, or use a key that does not belong to them",
}

// Offboard revokes the sessions, API keys and issuers of a person, and lists them. With dryRun, it only lists them. It
// fails without a change if they include the caller's credential, or the tenant's last permanent admin key. After
// any other error, some may be left for another call.
func (c *Providers) Offboard(ctx context.Context, tenant tenancy.TenantID, person string, dryRun bool) (*flotillav1.OffboardPersonResponse, error) {
	if person == "" { // it would match all credentials that have no person
		return nil, &mvcc.InvalidError{Field: "person", Message: "is required"}
	}
	all := &flotillav1.OffboardPersonResponse{}
	for more := true; more; {
		err := store.RetryConflicts(ctx, func() error {
			h, err := c.holdingsOf(ctx, tenant, person)
			if err != nil {
				return err
			}
			if more = !dryRun && max(len(h.keys), len(h.sessions)) > offboardedMax; more {
				h.keys, h.sessions = h.keys[:min(len(h.keys), offboardedMax)], h.sessions[:min(len(h.sessions), offboardedMax)]
			}
			if !dryRun && len(h.keys)+len(h.sessions)+len(h.issuers) > 0 {
				if err := c.revokeHoldings(ctx, tenant, person, h); err != nil {
					return err
				}
			}
			all.SessionIds, all.ApiKeyIds, all.Issuers = append(all.SessionIds, h.sessions...), append(all.ApiKeyIds, h.keys...), append(all.Issuers, h.issuers...)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// holdings are the IDs of a person's credentials, with the records that revoking them changes.
type holdings struct {
	sessions, keys, issuers []string
	// keyNames has the audit log's name for each key ID.
	keyNames map[string]string
	owner    store.Record[*internalv1.TenantRecord]
	trusted  store.Record[*internalv1.IssuersRecord]
}

func (c *Providers) holdingsOf(ctx context.Context, tenant tenancy.TenantID, person string) (h holdings, err error) {
	if h.owner, err = c.store.RequireTenant(ctx, tenant); err != nil {
		return h, err
	}
	if h.trusted, err = store.Read(ctx, c.store, store.IssuersKey(tenant), &internalv1.IssuersRecord{}); err != nil {
		return h, err
	}
	for _, issuer := range h.trusted.Message.GetIssuers() {
		if strings.EqualFold(h.trusted.Message.GetPeople()[issuer.GetName()], person) {
			h.issuers = append(h.issuers, issuer.GetName())
		}
	}
	sessions, err := c.Sessions(ctx, tenant)
	if err != nil {
		return h, err
	}
	for _, s := range sessions {
		if strings.EqualFold(s.GetPerson(), person) && s.GetDenial() == "" && s.GetExpireTimeMs() > c.clock.NowMS() {
			h.sessions = append(h.sessions, s.ID)
		}
	}
	if h.keys, h.keyNames, err = c.keysOf(ctx, tenant, person); err != nil {
		return h, err
	}
	if p, ok := tenancy.FromContext(ctx); ok && (slices.Contains(h.sessions, p.Session) || slices.Contains(h.keys, p.KeyID) || slices.Contains(h.issuers, p.Issuer)) {
		return h, errOffboardsCaller
	}
	return h, nil
}

// keysOf lists a person's keys, newest first, because an older key may be the only link between them and a newer one.
func (c *Providers) keysOf(ctx context.Context, tenant tenancy.TenantID, person string) (ids []string, names map[string]string, err error) {
	keys, err := c.credentials.ListAPIKeys(ctx, tenant)
	if err != nil {
		return nil, nil, err
	}
	names = map[string]string{}
	slices.SortStableFunc(keys, func(a, b *tenants.APIKey) int { return b.CreateTime.Compare(a.CreateTime) })
	var losesAdmin, keepsAdmin bool
	for _, key := range keys {
		if strings.EqualFold(key.Person, person) {
			ids, losesAdmin = append(ids, key.ID), losesAdmin || key.IsPermanentAdmin()
			names[key.ID] = key.AuditName()
		} else {
			keepsAdmin = keepsAdmin || key.IsPermanentAdmin()
		}
	}
	if losesAdmin && !keepsAdmin {
		last := *tenants.ErrLastAPIKey
		last.Message = "this person has the tenant's last API key that has admin permission and does not expire"
		return nil, nil, &last
	}
	return ids, names, nil
}

func (c *Providers) revokeHoldings(ctx context.Context, tenant tenancy.TenantID, person string, h holdings) error {
	var t store.Txn
	of, why := rules.RefOf(tenant, h.owner.Message), "to offboard "+person
	h.owner.Message.ApiKeys -= min(h.owner.Message.GetApiKeys(), uint64(len(h.keys)))
	t.Replace(store.TenantKey(tenant), h.owner.Revision, h.owner.Message)
	for _, id := range h.keys {
		tenants.RemoveAPIKey(&t, tenant, id, c.clock.Now())
		c.audit.Add(ctx, &t, of, id, h.keyNames[id]+" revoked "+why)
	}
	for _, name := range h.issuers {
		tenants.RemoveIssuer(h.trusted.Message, name)
		c.audit.Add(ctx, &t, of, name, "issuer deleted "+why)
	}
	if t.Expect(store.IssuersKey(tenant), h.trusted.Revision); len(h.issuers) > 0 {
		t.Put(store.IssuersKey(tenant), h.trusted.Message)
	}
	for _, id := range h.sessions {
		t.Remove(store.SessionKey(tenant, id))
	}
	if len(h.sessions) > 0 {
		c.audit.Add(ctx, &t, of, person, fmt.Sprintf("session revoked %s (session %s)", why, audit.JoinTruncated(h.sessions, ", ", audit.ListBytesMax)))
	}
	return c.store.Commit(ctx, &t)
}

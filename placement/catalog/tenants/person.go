package tenants

import (
	"cmp"
	"context"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// personBehind returns the person to record for a credential that the caller creates, or "". It returns
// tenancy.ErrUnauthenticated if the caller's own credential is gone, which the node's cache may not show yet.
//
// Call it after reading the tenant's record, and make the change conflict with that record. Offboard rewrites it, so
// no credential can be created behind its back.
func (c *Credentials) personBehind(ctx context.Context) (string, error) {
	p, ok := tenancy.FromContext(ctx)
	if !ok {
		return "", nil
	}
	person, exists, err := c.personOf(ctx, p)
	switch {
	case err != nil:
		return "", err
	case !exists:
		return "", tenancy.ErrUnauthenticated
	}
	return person, nil
}

func (c *Credentials) personOf(ctx context.Context, p *tenancy.Principal) (person string, exists bool, err error) {
	switch {
	case p.Session != "":
		r, err := store.Read(ctx, c.store, store.SessionKey(p.Tenant, p.Session), &internalv1.SSOSessionRecord{})
		return p.Person, r.Exists(), err
	case p.Issuer != "":
		r, err := store.Read(ctx, c.store, store.IssuersKey(p.Tenant), &internalv1.IssuersRecord{})
		return r.Message.GetPeople()[p.Issuer], hasIssuer(r.Message, p.Issuer), err
	case p.KeyID != "":
		r, err := c.store.ReadAPIKey(ctx, p.KeyID)
		if creator := r.Message.GetCreatedBy(); err != nil || r.Message.GetPerson() != "" || audit.NameIn(creator, audit.ActorKey) == "" {
			return cmp.Or(r.Message.GetPerson(), audit.NameIn(creator, audit.ActorUser)), r.Exists(), err
		}
		keys, err := c.ListAPIKeys(ctx, p.Tenant)
		for _, key := range keys {
			if key.ID == p.KeyID {
				return key.Person, true, nil
			}
		}
		return "", false, err
	}
	return "", true, nil
}

// inheritPeople finds the person behind keys that have none recorded, through the creators that are still in the list.
func inheritPeople(keys []*APIKey) {
	created := make(map[string][]*APIKey)
	var known []*APIKey
	for _, key := range keys {
		if key.Person != "" {
			known = append(known, key)
		} else if creator := audit.NameIn(key.CreatedBy, audit.ActorKey); creator != "" {
			created[creator] = append(created[creator], key)
		}
	}
	for i := 0; i < len(known); i++ { // the list grows
		for _, key := range created[known[i].ID] {
			key.Person = known[i].Person
			known = append(known, key)
		}
	}
}

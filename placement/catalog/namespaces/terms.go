package namespaces

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// ownersMax limits the owner cache, which holds only namespaces with schedules.
	ownersMax = 100_000
	// searchBackoff is the pause after a search for owners, in multiples of the time that the search took.
	searchBackoff = 10
)

// owners caches the tenant of each namespace number, which never changes.
type owners struct {
	mu     sync.Mutex
	known  *simplelru.LRU[tenancy.NamespaceID, tenancy.TenantID]
	wanted map[tenancy.NamespaceID]bool
	// next is the earliest time for another search.
	next time.Time
}

func newOwners() owners {
	known, _ := simplelru.NewLRU[tenancy.NamespaceID, tenancy.TenantID](ownersMax, nil) // fails only for sizes below 1
	return owners{known: known, wanted: make(map[tenancy.NamespaceID]bool)}
}

// of returns the cached tenants of namespaces, and queues the misses for a search.
func (o *owners) of(namespaces []tenancy.NamespaceID) (found map[tenancy.NamespaceID]tenancy.TenantID, all bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	found = make(map[tenancy.NamespaceID]tenancy.TenantID, len(namespaces))
	for _, id := range namespaces {
		if tenant, ok := o.known.Get(id); ok {
			found[id] = tenant
		} else if len(o.wanted) < ownersMax {
			o.wanted[id] = true
		}
	}
	return found, len(found) == len(namespaces)
}

// Terms has a namespace's tenant, and the limits for background work that no request triggers.
type Terms struct {
	*internalv1.NamespaceTerms
	Tenant *tenants.Tenant
}

// TermsOf returns the terms of the namespaces that it finds before ctx is done. Each owner is searched for only
// once.
func (c *Table) TermsOf(ctx context.Context, namespaces []tenancy.NamespaceID) []Terms {
	found, all := c.owners.of(namespaces)
	if !all {
		searched := c.shared(ctx, "owners", func(ctx context.Context) (any, error) { return nil, c.findOwners(ctx) })
		select {
		case <-searched:
		case <-ctx.Done():
		}
		found, _ = c.owners.of(namespaces)
	}
	terms := make([]Terms, 0, len(found))
	for _, id := range namespaces {
		owner, ok := found[id]
		if !ok {
			continue
		}
		t, err := c.tenants.Tenant(ctx, owner)
		if err != nil { // the limits of the last request stay in effect
			continue
		}
		terms = append(terms, Terms{&internalv1.NamespaceTerms{
			NamespaceId: uint64(id), KeysMax: uint64(t.Limits.KeysMax), StoredBytesMax: uint64(t.Limits.StoredBytesMax),
			MessagesMax: uint64(t.Limits.MessagesMax),
		}, t})
	}
	return terms
}

// findOwners looks up the tenants of the queued namespaces.
func (c *Table) findOwners(ctx context.Context) error {
	o, began := &c.owners, time.Now()
	o.mu.Lock()
	wanted := o.wanted
	if began.Before(o.next) {
		o.mu.Unlock()
		return nil
	}
	o.wanted = make(map[tenancy.NamespaceID]bool)
	o.mu.Unlock()
	names, err := c.NamesOf(ctx, slices.Collect(maps.Keys(wanted)))
	o.mu.Lock()
	defer o.mu.Unlock()
	for id, name := range names {
		owner, _, _ := strings.Cut(name, "/")
		o.known.Add(id, tenancy.TenantID(owner))
	}
	o.next = time.Now().Add(searchBackoff * time.Since(began))
	return err
}

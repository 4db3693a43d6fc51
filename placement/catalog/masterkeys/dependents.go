package masterkeys

import (
	"context"
	"slices"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// isUntracked reports whether the key was in use before API keys recorded their master key.
func (k *masterKey) isUntracked() bool { return k.info.GetCreateTimeMs() == 0 }

// AWSDependents returns a page of the unexpired API keys whose AWS access key depends on an old or missing master key. next is
// empty on the last page.
func (c *Manager) AWSDependents(ctx context.Context, after string) (list []*adminv1.KeyDependent, next string, err error) {
	ring, err := c.ReadKeyring(ctx)
	if err != nil {
		return nil, "", err
	}
	keys := ring.keys[kindAWS]
	var untracked []string
	for i, k := range keys {
		if i > 0 && k.isUntracked() {
			untracked = append(untracked, k.id)
		}
	}
	more, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.APIKeyKey(""), After: after, Limit: store.PageMax}, func(id string, r store.Record[*internalv1.APIKeyRecord]) error {
		next = id
		master, expire := r.Message.GetAwsMasterKeyId(), r.Message.GetExpireTimeMs()
		d := &adminv1.KeyDependent{Tenant: r.Message.GetTenant(), Credential: "API key " + id, Advice: "replace it with 'flotilla key rotate --aws'"}
		switch i := slices.IndexFunc(keys, func(k *masterKey) bool { return k.id == master }); {
		case expire != 0 && expire <= ring.nowMS:
			return nil
		case r.Message.AwsMasterKeyId == nil && (len(untracked) > 0 || ring.untrackedLost):
			d.KeyIds, d.Advice = untracked, "if it has an AWS access key, "+d.GetAdvice()
		case master == "" || i == 0:
			return nil
		case i > 0:
			d.KeyIds = []string{master}
		}
		if r.Message.GetReplacedBy() != "" {
			d.Advice = "it was replaced: revoke it, or wait until it expires"
		}
		list = append(list, d)
		return nil
	})
	if !more {
		next = ""
	}
	return list, next, err
}

package tenants

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// KeyUsesPrefix starts the ledger's keys for the last use of API keys.
const KeyUsesPrefix = "key-uses/"

// KeyUseKey returns the ledger's key for the last use of an API key.
func KeyUseKey(id string) []byte { return []byte(KeyUsesPrefix + id) }

// A key's last-use time is stored in the ledger, which no node watches. The key is in the system namespace, so no
// transaction can change both. Deleting a key leaves a tombstone, and ForgetKeyUses deletes the last-use time once
// no write to it can be in flight.

// keyUseNoteMax is an upper bound for how long a last-use write can be in flight. The write happens within seconds
// of a lookup in a cache that is at most seconds old.
const keyUseNoteMax = time.Minute

// usesForgottenMax bounds the keys of one ForgetKeyUses.
const usesForgottenMax = 1000

// RemoveAPIKey adds the deletion of a key to t, with a tombstone for ForgetKeyUses.
func RemoveAPIKey(t *store.Txn, tenant tenancy.TenantID, id string, now time.Time) {
	t.Remove(store.APIKeyKey(id))
	t.Remove(store.TenantAPIKeyKey(tenant, id))
	t.Put(store.EndedKeyKey(now, id), nil)
}

// ForgetKeyUses deletes the last-use times of a batch of deleted keys, and reports whether there may be more. It
// is idempotent.
func (c *Credentials) ForgetKeyUses(ctx context.Context) (more bool, err error) {
	var ended store.Txn // in the system namespace
	uses := &flotillav1.TxnRequest{}
	due := store.Span{Prefix: store.EndedKeysPrefix, Before: fmt.Sprintf("%016x", c.clock.Now().Add(-keyUseNoteMax).UnixMilli()), Limit: usesForgottenMax}
	names, err := c.endedKeys.Names(ctx, c.store, due)
	for _, name := range names {
		_, id, _ := strings.Cut(name, "-")
		uses.Success = append(uses.Success, store.DeleteOp(KeyUseKey(id)))
		ended.Remove(store.EndedKeysPrefix + name)
	}
	if err != nil || len(uses.GetSuccess()) == 0 {
		return false, err
	}
	if _, err = c.store.ProposeIn(ctx, tenancy.LedgerNamespace, &internalv1.Command{Operation: &internalv1.Command_Txn{Txn: uses}}); err != nil {
		return false, fmt.Errorf("delete last-use times of API keys: %w", err)
	}
	return len(names) == usesForgottenMax, c.store.Commit(ctx, &ended)
}

// NoteKeyUses records the last-use time of up to 500 API keys. It skips deleted keys.
func (c *Credentials) NoteKeyUses(ctx context.Context, ids []string, at time.Time) error {
	value, err := proto.Marshal(&internalv1.KeyUseRecord{TimeMs: uint64(at.UnixMilli())})
	if err != nil {
		return fmt.Errorf("encode the use of an API key: %w", err)
	}
	txn := &flotillav1.TxnRequest{}
	for _, id := range ids {
		if _, err := c.APIKey(ctx, id); errors.Is(err, tenancy.ErrUnauthenticated) {
			continue
		} else if err != nil {
			return err
		}
		txn.Success = append(txn.Success, store.PutOp(&flotillav1.PutRequest{Key: KeyUseKey(id), Value: value}))
	}
	if len(txn.GetSuccess()) == 0 {
		return nil
	}
	_, err = c.store.ProposeIn(ctx, tenancy.LedgerNamespace, &internalv1.Command{Operation: &internalv1.Command_Txn{Txn: txn}})
	return err
}

// KeyUses returns the last-use time of each key, accurate to a few minutes. The time is zero for an unused key.
func (c *Credentials) KeyUses(ctx context.Context, ids []string) ([]time.Time, error) {
	const readsMax = 100
	var times []time.Time
	for part := range slices.Chunk(ids, readsMax) {
		txn := &flotillav1.TxnRequest{}
		for _, id := range part {
			txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Get{
				Get: &flotillav1.GetRequest{Key: KeyUseKey(id)},
			}})
		}
		response, err := store.QueryIn[*flotillav1.TxnResponse](ctx, c.store, tenancy.LedgerNamespace, txn)
		if err != nil {
			return nil, fmt.Errorf("read when API keys were used: %w", err)
		}
		for _, result := range response.GetResponses() {
			r, err := store.Decode("use of an API key", result.GetGet().GetKv().GetValue(), &internalv1.KeyUseRecord{})
			if err != nil {
				return nil, err
			}
			times = append(times, rules.TimeOf(r.GetTimeMs()))
		}
	}
	return times, nil
}

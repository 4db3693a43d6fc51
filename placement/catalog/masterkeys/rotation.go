package masterkeys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	// rotatedKeysMax limits the keys of one kind after a rotation. Another cluster must still be able to inherit all of them.
	rotatedKeysMax = InheritedKeysMax / 2
	// replacedKeyNeeded is how long a replaced key is needed for what no scan can find: tokens, sign-ins in progress, running
	// calls and their retries. The margin covers caches and clock skew.
	replacedKeyNeeded = auth.TokenTTLMax + 5*time.Minute
)

// ListMasterKeys describes the master keys.
func (c *Manager) ListMasterKeys(ctx context.Context) ([]*adminv1.MasterKey, error) {
	ring, err := c.ReadKeyring(ctx)
	if err != nil {
		return nil, err
	}
	return ring.describe(), nil
}

func (r *Keyring) describe() (list []*adminv1.MasterKey) {
	now := rules.TimeOf(r.nowMS)
	for _, kind := range []adminv1.MasterKeyKind{kindTokens, kindAWS, kindSecrets} {
		keys, current := r.keys[kind], 0
		if kind == kindTokens {
			current = signingIndex(keys, now)
		}
		for i, k := range keys {
			key := &adminv1.MasterKey{Id: k.id, Kind: kind, AlwaysWrapped: k.info.GetAlwaysWrapped()}
			if k.createMS != 0 {
				key.CreateTime = timestamppb.New(rules.TimeOf(k.createMS))
			}
			switch {
			case i == current:
				key.State = adminv1.MasterKeyState_MASTER_KEY_STATE_CURRENT
			case i < current || k.info.GetNext():
				key.State = adminv1.MasterKeyState_MASTER_KEY_STATE_NEXT
			default:
				key.State = adminv1.MasterKeyState_MASTER_KEY_STATE_OLD
				replaced := rules.TimeOf(k.info.GetReplaceTimeMs())
				if kind == kindTokens {
					replaced = keys[current].signsFrom()
				}
				if until := replaced.Add(replacedKeyNeeded); until.After(now) {
					key.NeededUntil = timestamppb.New(until)
				}
			}
			list = append(list, key)
		}
	}
	return list
}

// RotateMasterKeys replaces the current key of each kind that has one, and keeps the old key. A new token key signs after a
// day, unless signNow is set.
//
// Any other key is first published, and becomes current once every node's cache has it (K2). No node therefore meets a
// credential of a key that it does not know. After an interruption, the next call continues with the published key.
func (c *Manager) RotateMasterKeys(ctx context.Context, kinds []adminv1.MasterKeyKind, signNow bool) error {
	published, err := c.publishKeys(ctx, slices.Compact(slices.Sorted(slices.Values(kinds))), signNow)
	if err != nil || len(published) == 0 {
		return err
	}
	if !pacing.Sleep(ctx, c.store.Freshness.FreshFor) {
		return ctx.Err()
	}
	_, err = c.changeKeyring(ctx, func(ring *Keyring) (_ string, details []string, _ error) {
		for kind, id := range published {
			keys := ring.keys[kind]
			i := slices.IndexFunc(keys, func(k *masterKey) bool { return k.id == id })
			if i < 0 {
				return "", nil, &tenancy.WrongStateError{What: "the new master key " + id, State: "already retired: rotate again"}
			}
			if next := keys[i]; next.info.GetNext() { // otherwise a concurrent call has finished the rotation
				details = append(details, fmt.Sprintf("%s rotated from %s to %s", describeKind(kind), keys[0].id, id))
				next.history().Next, keys[0].history().ReplaceTimeMs = false, ring.nowMS
				ring.keys[kind] = slices.Insert(slices.Delete(keys, i, i+1), 0, next)
			}
		}
		return store.KeyringKey, details, nil
	})
	return err
}

// publishKeys returns the IDs of the keys that have yet to be made current.
func (c *Manager) publishKeys(ctx context.Context, kinds []adminv1.MasterKeyKind, signNow bool) (map[adminv1.MasterKeyKind]string, error) {
	published := make(map[adminv1.MasterKeyKind]string)
	_, err := c.changeKeyring(ctx, func(ring *Keyring) (_ string, details []string, _ error) {
		for _, kind := range kinds {
			keys, known := ring.keys[kind]
			switch next := slices.IndexFunc(keys, func(k *masterKey) bool { return k.info.GetNext() }); {
			case !known:
				return "", nil, mvcc.Invalid("kinds", "contains an unknown kind")
			case len(keys) == 0:
			case next >= 0:
				published[kind] = keys[next].id
			case len(keys) >= rotatedKeysMax:
				return "", nil, &tenancy.WrongStateError{What: "the " + describeKind(kind), State: fmt.Sprintf("at its limit of %d versions: retire old keys first", rotatedKeysMax)}
			default:
				k := ring.generate(kind)
				if kind == kindTokens {
					k.history().SignsNow = signNow
				} else {
					k.history().Next, published[kind] = true, k.id
				}
				details = append(details, fmt.Sprintf("%s created: %s", describeKind(kind), k.id))
			}
		}
		return store.KeyringKey, details, nil
	})
	return published, err
}

// RetirableMasterKey describes a key that no short-lived credential needs. Otherwise it fails like RetireMasterKey.
func (c *Manager) RetirableMasterKey(ctx context.Context, id string) (*adminv1.MasterKey, error) {
	ring, err := c.ReadKeyring(ctx)
	if err != nil {
		return nil, err
	}
	return ring.retirable(id, false)
}

// RetireMasterKey deletes a key. The caller must check the stored credentials that depend on it. It returns a
// *tenancy.WrongStateError for an unknown or current key and, without force, for a key that short-lived credentials may still need.
func (c *Manager) RetireMasterKey(ctx context.Context, id string, force bool) error {
	_, err := c.changeKeyring(ctx, func(ring *Keyring) (string, []string, error) {
		key, err := ring.retirable(id, force)
		if err != nil {
			return "", nil, err
		}
		kind := key.GetKind()
		at := slices.IndexFunc(ring.keys[kind], func(k *masterKey) bool { return k.id == id })
		ring.untrackedLost = ring.untrackedLost || kind == kindAWS && ring.keys[kind][at].isUntracked()
		ring.keys[kind] = slices.Delete(ring.keys[kind], at, at+1)
		return store.KeyringKey, []string{fmt.Sprintf("%s retired: %s", describeKind(kind), id)}, nil
	})
	return err
}

func (r *Keyring) retirable(id string, force bool) (*adminv1.MasterKey, error) {
	list, rejected := r.describe(), &tenancy.WrongStateError{What: fmt.Sprintf("the master key %.64q", id)}
	switch i := slices.IndexFunc(list, func(k *adminv1.MasterKey) bool { return k.GetId() == id }); {
	case i < 0:
		rejected.State = "unknown or already retired"
	case list[i].GetState() == adminv1.MasterKeyState_MASTER_KEY_STATE_CURRENT:
		rejected.State = "current: rotate it first"
	case list[i].GetNeededUntil() != nil && !force:
		rejected.State = "needed by short-lived credentials until " + list[i].GetNeededUntil().AsTime().Format(time.RFC3339)
	default:
		return list[i], nil
	}
	return nil, rejected
}

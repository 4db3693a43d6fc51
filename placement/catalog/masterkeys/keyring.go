package masterkeys

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// Manager manages the master keys.
type Manager struct {
	store    *store.Store
	clock    *clock.Clock
	rootKeys *secrets.RootKeys
	audit    *audit.Writer
	cluster  *cluster.Topology
}

// NewManager creates the Manager from the parts of the catalog that it uses.
func NewManager(
	st *store.Store, clk *clock.Clock, rootKeys *secrets.RootKeys, auditor *audit.Writer, members *cluster.Topology,
) *Manager {
	return &Manager{store: st, clock: clk, rootKeys: rootKeys, audit: auditor, cluster: members}
}

const (
	kindTokens  = adminv1.MasterKeyKind_MASTER_KEY_KIND_TOKENS
	kindAWS     = adminv1.MasterKeyKind_MASTER_KEY_KIND_AWS
	kindSecrets = adminv1.MasterKeyKind_MASTER_KEY_KIND_SECRETS
)

// A Keyring holds all master keys while they are changed. No other code writes them.
//
// W1: every stored master key is wrapped with the root key in the cluster's record, if that names one. A change of the root
// key rewrites them all in one transaction. Every change also rewrites store.KeyringKey, so no key is added concurrently.
type Keyring struct {
	cluster *internalv1.ClusterRecord
	nowMS   uint64
	// keys starts with the current key of each kind, except that token keys are sorted from newest to oldest.
	keys map[adminv1.MasterKeyKind][]*masterKey
	// untrackedLost is true once an untracked AWS key was lost or retired.
	untrackedLost bool
	// revisions has the revision of each record that was read.
	revisions map[string]uint64
}

type masterKey struct {
	id string
	// key is in its stored form until keyring.unwrap is called.
	key []byte
	// origin is the cluster that generated the key.
	origin   string
	createMS uint64
	info     *internalv1.MasterKeyInfo
}

// history returns the key's info for editing.
func (k *masterKey) history() *internalv1.MasterKeyInfo {
	k.info = cmp.Or(k.info, &internalv1.MasterKeyInfo{})
	return k.info
}

// keyRecord is a PairKeyRecord or a SecretsKeyRecord.
type keyRecord interface {
	GetKey() []byte
	GetInfo() *internalv1.MasterKeyInfo
	GetInherited() []*internalv1.InheritedKey
}

func keysIn(r keyRecord, clusterID string) (keys []*masterKey) {
	if len(r.GetKey()) == 0 {
		return nil
	}
	own := &internalv1.InheritedKey{ClusterId: clusterID, Key: r.GetKey(), Info: r.GetInfo()}
	for _, k := range append([]*internalv1.InheritedKey{own}, r.GetInherited()...) {
		keys = append(keys, &masterKey{key: k.GetKey(), origin: k.GetClusterId(), createMS: k.GetInfo().GetCreateTimeMs(), info: k.GetInfo()})
	}
	return keys
}

// ReadKeyring reads and unwraps the master keys. The reads are linearizable.
func (c *Manager) ReadKeyring(ctx context.Context) (*Keyring, error) {
	ring, err := c.readWrappedKeyring(ctx)
	if err != nil {
		return nil, err
	}
	return ring, ring.unwrap(c.rootKeys)
}

func (c *Manager) readWrappedKeyring(ctx context.Context) (*Keyring, error) {
	guard, err := c.store.Get(ctx, store.KeyringKey) // first, so that it covers the other reads
	if err != nil {
		return nil, fmt.Errorf("read the master keys: %w", err)
	}
	cluster, err := c.store.ReadCluster(ctx)
	if err != nil {
		return nil, err
	}
	pair, encrypting, err := c.readMasterKeys(ctx)
	if err != nil {
		return nil, err
	}
	id := cluster.Message.GetClusterId()
	ring := &Keyring{
		cluster: cluster.Message, nowMS: c.clock.NowMS(), untrackedLost: pair.Message.GetUntrackedLost(),
		keys:      map[adminv1.MasterKeyKind][]*masterKey{kindAWS: keysIn(pair.Message, id), kindSecrets: keysIn(encrypting.Message, id)},
		revisions: map[string]uint64{store.KeyringKey: guard.GetKv().GetModRevision(), store.PairKeyKey: pair.Revision, store.SecretsKeyKey: encrypting.Revision},
	}
	ring.keys[kindTokens], err = c.readTokenKeys(ctx, ring.revisions)
	return ring, err
}

func (c *Manager) readMasterKeys(ctx context.Context) (pair store.Record[*internalv1.PairKeyRecord], encrypting store.Record[*internalv1.SecretsKeyRecord], err error) {
	if pair, err = store.Read(ctx, c.store, store.PairKeyKey, &internalv1.PairKeyRecord{}); err == nil {
		encrypting, err = store.Read(ctx, c.store, store.SecretsKeyKey, &internalv1.SecretsKeyRecord{})
	}
	return pair, encrypting, err
}

// readTokenKeys returns the token keys in their stored form, newest first, and adds their revisions to the map.
func (c *Manager) readTokenKeys(ctx context.Context, revisions map[string]uint64) (keys []*masterKey, err error) {
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.TokenKeysPrefix}, func(id string, r store.Record[*internalv1.TokenKeyRecord]) error {
		keys = append(keys, &masterKey{id: id, key: r.Message.GetSeed(), createMS: r.Message.GetCreateTimeMs(), info: r.Message.GetInfo()})
		revisions[store.TokenKeyKey(id)] = r.Revision
		return nil
	})
	slices.SortStableFunc(keys, func(a, b *masterKey) int { return cmp.Compare(b.createMS, a.createMS) })
	return keys, err
}

func (r *Keyring) unwrap(root *secrets.RootKeys) error {
	for kind, keys := range r.keys {
		if err := unwrapKeys(root, kind, keys...); err != nil {
			return err
		}
	}
	return nil
}

func unwrapKeys(root *secrets.RootKeys, kind adminv1.MasterKeyKind, keys ...*masterKey) (err error) {
	for _, k := range keys {
		if k.key, err = root.Unwrap(kind.String(), k.key); err != nil {
			return explainRootKey(err)
		}
		k.id = cmp.Or(k.id, secrets.ID(k.key))
	}
	return nil
}

// generate adds a key. A token key comes first, and any other key last.
func (r *Keyring) generate(kind adminv1.MasterKeyKind) *masterKey {
	k, others := &masterKey{origin: r.cluster.GetClusterId(), createMS: r.nowMS}, r.keys[kind]
	k.info = &internalv1.MasterKeyInfo{CreateTimeMs: r.nowMS, AlwaysWrapped: r.cluster.GetRootKeyId() != ""}
	if kind == kindTokens {
		k.id, k.key, _ = auth.GenerateTokenKey(rand.Reader) // the reader never fails
		if len(others) > 0 {
			k.createMS = max(k.createMS, others[0].createMS+1) // the order must not depend on clocks
		}
		r.keys[kind] = slices.Insert(others, 0, k)
		return k
	}
	k.key = make([]byte, secrets.KeyBytes)
	_, _ = rand.Read(k.key) // never fails
	k.id, r.keys[kind] = secrets.ID(k.key), append(others, k)
	return k
}

// changeKeyring edits the master keys, and retries on conflicts. If edit returns no audit log details, nothing is written.
func (c *Manager) changeKeyring(ctx context.Context, edit func(*Keyring) (subject string, details []string, err error)) (ring *Keyring, err error) {
	err = store.RetryConflicts(ctx, func() error {
		if ring, err = c.ReadKeyring(ctx); err != nil {
			return err
		}
		subject, details, err := edit(ring)
		if err != nil || len(details) == 0 {
			return err
		}
		var t store.Txn
		if err := ring.write(&t, c.rootKeys); err != nil {
			return err
		}
		return c.audit.Commit(ctx, &t, tenancy.TenantRef{}, subject, details...)
	})
	return ring, err
}

// ensureKeys returns the keys of a kind, and creates the first one if necessary.
func (c *Manager) ensureKeys(ctx context.Context, kind adminv1.MasterKeyKind, subject string) ([]*masterKey, error) {
	ring, err := c.changeKeyring(ctx, func(ring *Keyring) (string, []string, error) {
		if len(ring.keys[kind]) > 0 {
			return "", nil, nil
		}
		ring.generate(kind)
		return subject, []string{describeKind(kind) + " created"}, nil
	})
	if err != nil {
		return nil, err
	}
	return ring.keys[kind], nil
}

// write wraps the keys, and adds them to t. Each record has its own condition, because older versions ignore store.KeyringKey.
func (r *Keyring) write(t *store.Txn, root *secrets.RootKeys) error {
	records := map[string]proto.Message{store.KeyringKey: nil}
	for kind, keys := range r.keys {
		stored := exportKeys(keys)
		for i, k := range stored {
			var err error
			if k.Key, err = root.Wrap(r.cluster.GetRootKeyId(), kind.String(), k.GetKey()); err != nil {
				return explainRootKey(err)
			}
			switch {
			case kind == kindTokens:
				records[store.TokenKeyKey(keys[i].id)] = &internalv1.TokenKeyRecord{Seed: k.GetKey(), CreateTimeMs: keys[i].createMS, Info: k.GetInfo()}
			case kind == kindAWS && i == 0:
				records[store.PairKeyKey] = &internalv1.PairKeyRecord{Key: k.GetKey(), Info: k.GetInfo(), Inherited: stored[1:], UntrackedLost: r.untrackedLost}
			case kind == kindSecrets && i == 0:
				records[store.SecretsKeyKey] = &internalv1.SecretsKeyRecord{Key: k.GetKey(), Info: k.GetInfo(), Inherited: stored[1:]}
			}
		}
	}
	for key, message := range records {
		t.Replace(key, r.revisions[key], message)
	}
	for key, revision := range r.revisions {
		if _, kept := records[key]; !kept && revision != 0 {
			t.RemoveAt(key, revision)
		}
	}
	return nil
}

func exportKeys(keys []*masterKey) (list []*internalv1.InheritedKey) {
	for _, k := range keys {
		list = append(list, &internalv1.InheritedKey{ClusterId: k.origin, Key: k.key, Info: k.info})
	}
	return list
}

func describeKind(kind adminv1.MasterKeyKind) string {
	switch kind {
	case kindTokens:
		return "token signing key"
	case kindAWS:
		return "master key for AWS access keys"
	default:
		return "master key for secrets"
	}
}

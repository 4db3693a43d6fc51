package catalog_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

var allKeyKinds = []adminv1.MasterKeyKind{
	adminv1.MasterKeyKind_MASTER_KEY_KIND_TOKENS, adminv1.MasterKeyKind_MASTER_KEY_KIND_AWS, adminv1.MasterKeyKind_MASTER_KEY_KIND_SECRETS,
}

// steppedHost calls its step function before and after each proposal. If step returns an error, the proposal fails with that
// error.
type steppedHost struct {
	catalog.Host
	step func() error
}

func (h *steppedHost) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	if err := h.step(); err != nil {
		return nil, err
	}
	response, err := h.Host.Propose(ctx, shard, tenant, command)
	return response, errors.Join(err, h.step())
}

// keyRig is a one-node cluster whose node can restart with different root keys (the keys that encrypt its master keys).
type keyRig struct {
	*catalog.Catalog
	t     *testing.T
	host  *steppedHost
	clock *clock
}

func newKeyRig(t *testing.T) *keyRig {
	t.Helper()
	host := &steppedHost{catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2)), func() error { return nil }}
	return &keyRig{catalogtest.New(t, host, 2), t, host, &clock{now: time.Now()}}
}

// restart restarts the node with one root key for each of the given hexadecimal digits. Each key consists of that digit, repeated.
func (r *keyRig) restart(digits string) {
	var text strings.Builder
	for _, digit := range digits {
		text.WriteString(strings.Repeat(string(digit), 2*secrets.KeyBytes) + "\n")
	}
	root, err := secrets.ParseRootKeys(text.String())
	require.NoError(r.t, err)
	r.host.step = func() error { return nil }
	r.Catalog, err = catalog.New(r.host, cluster.NewDirectory(""), catalog.Config{RootKeys: root, FreshFor: time.Nanosecond}, r.clock.Now, slog.New(slog.DiscardHandler))
	require.NoError(r.t, err)
	require.NoError(r.t, r.UpgradeAlone(r.t.Context(), catalogtest.NodeID, &internalv1.NodeRecord{Level: machine.Level, RootKeyIds: root.IDs()}))
}

// issue creates a credential of each kind, and returns a function that reports which of them work.
func (r *keyRig) issue() (works func() [3]bool) {
	ctx := r.t.Context()
	signing, err := r.SigningKey(ctx)
	require.NoError(r.t, err)
	pair, err := r.MakePairKey(ctx)
	require.NoError(r.t, err)
	key, err := r.SecretsKey(ctx)
	require.NoError(r.t, err)
	aws, encrypted := pair.Secret("id", nil), key.Encrypt("scope", []byte("secret"))
	return func() [3]bool {
		pair, err := r.PairKey(ctx)
		require.NoError(r.t, err)
		key, err := r.SecretsKey(ctx)
		require.NoError(r.t, err)
		_, undecrypted := key.Decrypt("scope", encrypted)
		found, err := r.TokenKey(ctx, signing.ID)
		return [3]bool{err == nil && found.Private.Equal(signing.Private), slices.Contains(slices.Collect(pair.Secrets("id", nil)), aws), undecrypted == nil}
	}
}

func (r *keyRig) keysIn(state adminv1.MasterKeyState) (ids []string) {
	list, err := r.ListMasterKeys(r.t.Context())
	require.NoError(r.t, err)
	for _, key := range list {
		if key.GetState() == state {
			ids = append(ids, key.GetId())
		}
	}
	return ids
}

func (r *keyRig) applyRootKey() error {
	_, err := r.ApplyRootKey(r.t.Context())
	return err
}

func TestRootAndMasterKeyRotationsSurviveACrashAtEveryWrite(t *testing.T) {
	t.Parallel()
	r, ctx, errCrash := newKeyRig(t), t.Context(), errors.New("crashed")
	issued := []func() [3]bool{r.issue()}
	crashAt := func(point int, rootKeys string, change func() error) {
		r.restart(rootKeys)
		r.host.step = func() error {
			if point--; point < 0 {
				return errCrash
			}
			return nil
		}
		require.ErrorIs(t, change(), errCrash)
		r.restart(rootKeys)
		for range 2 { // check the credentials before and after the interrupted change is retried
			issued = append(issued, r.issue())
			for _, works := range issued {
				require.Equal(t, [3]bool{true, true, true}, works())
			}
			require.NoError(t, change())
		}
	}
	for i, rootKeys := range []string{"a", "ba", "cb"} {
		crashAt(i%2, rootKeys, r.applyRootKey)
	}
	for point := range 4 {
		crashAt(point, "c", func() error { return r.RotateMasterKeys(ctx, allKeyKinds, true) })
		require.Empty(t, r.keysIn(adminv1.MasterKeyState_MASTER_KEY_STATE_NEXT))
	}

	latest, old := r.issue(), r.keysIn(adminv1.MasterKeyState_MASTER_KEY_STATE_OLD)
	for _, id := range old {
		require.ErrorContains(t, r.RetireMasterKey(ctx, id, false), "short-lived")
	}
	for _, id := range r.keysIn(adminv1.MasterKeyState_MASTER_KEY_STATE_CURRENT) {
		require.ErrorContains(t, r.RetireMasterKey(ctx, id, true), "current")
	}
	r.clock.move(21 * time.Minute)
	for _, id := range old {
		require.NoError(t, r.RetireMasterKey(ctx, id, false))
	}
	require.Zero(t, issued[0]())
	require.Equal(t, [3]bool{true, true, true}, latest())
}

func TestOlderAPIKeysDependOnTheMasterKeyThatARootKeyWraps(t *testing.T) {
	t.Parallel()
	r, ctx := newKeyRig(t), t.Context()
	r.restart("a")
	putRecord(t, r.host, "pair-key", &internalv1.PairKeyRecord{Key: make([]byte, 32)})
	r.issue()
	withoutKey := catalogtest.New(t, r.host, 2)
	_, err := withoutKey.ListMasterKeys(ctx)
	require.NoError(t, err)
	putRecord(t, r.host, "keys/old", &internalv1.APIKeyRecord{Tenant: "acme"})

	require.NoError(t, r.applyRootKey())
	_, err = withoutKey.ListMasterKeys(ctx)
	require.ErrorContains(t, err, "does not have the root key")
	require.NoError(t, r.RotateMasterKeys(ctx, allKeyKinds, false))
	require.Len(t, r.keysIn(adminv1.MasterKeyState_MASTER_KEY_STATE_NEXT), 1, "a token key is published before it signs")
	dependents, _, err := r.AWSDependents(ctx, "")
	require.NoError(t, err)
	require.Len(t, dependents, 1, "an older version's API key may have an AWS access key")
	require.Len(t, dependents[0].GetKeyIds(), 1)

	require.NoError(t, r.RetireMasterKey(ctx, dependents[0].GetKeyIds()[0], true))
	dependents, _, err = r.AWSDependents(ctx, "")
	require.NoError(t, err)
	require.Len(t, dependents, 1, "it must be reissued")
	require.Empty(t, dependents[0].GetKeyIds())
}

func TestSigningKeyIsEncryptedEvenIfARootKeyIsAppliedConcurrently(t *testing.T) {
	t.Parallel()
	for first := range 2 {
		r := newKeyRig(t)
		r.restart("a")
		changes := []func() error{r.applyRootKey, func() error {
			_, err := r.SigningKey(t.Context())
			return err
		}}
		r.host.step = func() error {
			r.host.step = func() error { return nil }
			return changes[1-first]()
		}
		require.NoError(t, changes[first]())
		_, err := catalogtest.New(t, r.host, 2).SigningKey(t.Context())
		require.ErrorContains(t, err, "does not have the root key")
	}
}

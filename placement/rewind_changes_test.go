package placement

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// slowRewind is a catalog.Host on which it takes seconds to list a page of all leased keys, as it does to list millions of them.
type slowRewind struct {
	catalog.Host
	b *moverBench
	// beforePause runs once, as the last thing before the live namespace stops serving.
	beforePause func()
	// afterPage runs after each slow page.
	afterPage func()
	copied    tenancy.NamespaceID
	backup    *internalv1.BackupState
}

func (r *slowRewind) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, c *internalv1.Command) (proto.Message, error) {
	if run := r.beforePause; run != nil && c.GetMoveNamespace().GetStep() == internalv1.MoveStep_MOVE_STEP_FOLLOW {
		r.beforePause = nil
		run()
	}
	return r.Host.Propose(ctx, shard, tenant, c)
}

func (r *slowRewind) Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, req proto.Message) (proto.Message, error) {
	response, err := r.Host.Query(ctx, shard, ns, c, req)
	if list, _ := req.(*internalv1.ExportNamespace); ns == r.copied && (list.GetEtcdLocks() || list.GetLeasedKeys()) && len(list.GetOnlyKeys()) == 0 {
		for range 3 {
			<-time.After(time.Second)
			r.afterPage()
		}
	}
	if page, ok := response.(*internalv1.ExportNamespaceResponse); ok && page.GetKeyLeases() > 0 {
		page.KeyLeases += 1_000_000 // too many to compare them all during the pause
	}
	return response, err
}

// newSlowRewind returns a namespace with the leases 1 to 3. Lease 1 has more keys than fit in one page.
func newSlowRewind(t *testing.T) *slowRewind {
	t.Helper()
	b := newMoverBench(t)
	r := &slowRewind{Host: b.host, b: b, afterPage: func() {}}
	for id := range int64(3) {
		r.grant(id+1, time.Hour)
	}
	r.fill("filler", 6000)
	return r
}

func (r *slowRewind) route() namespaces.Route {
	r.b.forget()
	at, err := r.b.Route(r.b.t.Context(), "acme", "live")
	require.NoError(r.b.t, err)
	return at
}

func (r *slowRewind) apply(c *internalv1.Command) {
	at := r.route()
	c.NamespaceId, c.Epoch = uint64(at.Namespace), at.Epoch
	_, err := r.b.host.Propose(r.b.t.Context(), at.Shard, "acme", c)
	require.NoError(r.b.t, err)
}

func (r *slowRewind) grant(id int64, ttl time.Duration) {
	r.apply(&internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
		Request: &flotillav1.GrantLeaseRequest{Id: id, Ttl: durationpb.New(ttl)}, LeasesMax: 10,
	}}})
}

func (r *slowRewind) fill(prefix string, keys int) {
	for i := range keys / 100 {
		txn := &flotillav1.TxnRequest{}
		for j := range 100 {
			put := &flotillav1.PutRequest{Key: fmt.Appendf(nil, "%s-%d-%d", prefix, i, j), Lease: 1}
			txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: put}})
		}
		r.apply(&internalv1.Command{Operation: &internalv1.Command_Txn{Txn: txn}})
	}
}

func (r *slowRewind) put(key, value string, lease int64) {
	r.apply(&internalv1.Command{Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease}}})
}

func (r *slowRewind) delete(key string) {
	r.apply(&internalv1.Command{Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte(key)}}}})
}

func (r *slowRewind) get(key string) *flotillav1.KeyValue {
	at := r.route()
	response, err := r.b.host.Query(r.b.t.Context(), at.Shard, at.Namespace, shards.Linearizable, &flotillav1.GetRequest{Key: []byte(key)})
	require.NoError(r.b.t, err)
	got, _ := response.(*flotillav1.GetResponse)
	return got.GetKv()
}

// copy restores a backup of the namespace's present state, without swapping it in.
func (r *slowRewind) copy() {
	b, t, ctx := r.b, r.b.t, r.b.t.Context()
	backup, err := b.BeginBackup(ctx, "acme", "live", "")
	require.NoError(t, err)
	r.copied, err = b.BeginReplacement(ctx, "acme", "live", tenancy.Limits{}.WithDefaults(), nil)
	require.NoError(t, err)
	var what backups.Restored
	for from := []byte(nil); what.Backup == nil; what.Parts++ {
		part, state, err := b.ReadBackup(ctx, backup, from, nil, 1<<18)
		require.NoError(t, err)
		require.NoError(t, b.WriteRestore(ctx, r.copied, what.Parts, part.GetRows()))
		what.Backup, what.Base, from = state, state, part.GetTo()
	}
	require.NoError(t, b.EndBackup(ctx, backup))
	_, err = b.CompleteRestore(ctx, r.copied, what)
	require.NoError(t, err)
	r.backup = what.Backup
}

func (r *slowRewind) swap() error {
	slow, err := catalog.New(r, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return r.b.now }, slog.New(slog.DiscardHandler))
	require.NoError(r.b.t, err)
	_, err = slow.Rewind(r.b.t.Context(), r.copied, "acme", "live", tenancy.Limits{}.WithDefaults(), r.backup, nil)
	return err
}

func TestRewindFollowsLeasedKeysThatChangeWhileItRuns(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		r := newSlowRewind(t)
		r.put("lock/2", "", 2)
		r.put("election/2", "before", 2)
		r.put("fence", "before", 2)
		r.put("untouched", "", 2)
		r.apply(&internalv1.Command{
			Level: machine.LevelServing, Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte("ttl"), Ttl: durationpb.New(time.Hour)}},
		})
		r.copy()
		fence, untouched, ttl := r.get("fence"), r.get("untouched"), r.get("ttl")

		var holder, waiter *flotillav1.KeyValue
		r.beforePause = func() {
			r.fill("newer", 2500) // more changes than fit in one page
			r.put("lock/3", "", 3)
			r.grant(4, time.Hour)
			r.put("lock/4", "", 4)
			r.delete("lock/2")
			r.put("election/2", "after", 2)
			r.delete("fence")
			r.put("fence", "after", 3)
			r.delete("ttl")
			holder, waiter = r.get("lock/3"), r.get("lock/4")
		}
		require.NoError(t, r.swap())

		require.Nil(t, r.get("lock/2"), "the previous holder does not get the lock back")
		require.Equal(t, holder.GetCreateRevision(), r.get("lock/3").GetCreateRevision())
		require.Equal(t, waiter.GetCreateRevision(), r.get("lock/4").GetCreateRevision())
		require.Equal(t, "after", string(r.get("election/2").GetValue()))
		require.Equal(t, "before", string(r.get("fence").GetValue()))
		require.Greater(t, r.get("fence").GetCreateRevision(), fence.GetCreateRevision(), "a stale fencing token stays stale")
		require.Equal(t, untouched.GetCreateRevision(), r.get("untouched").GetCreateRevision())
		require.NotContains(t, []int64{0, ttl.GetLease()}, r.get("ttl").GetLease(), "a deleted key returns under a new lease")
		require.Nil(t, r.get("newer-0-0"))
	})
}

func TestSlowRewindKeepsTheKeysOfShortLeases(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		r := newSlowRewind(t)
		r.grant(4, 5*time.Second)
		r.put("lock/4", "", 4)
		r.put("instance", "", 4)
		r.copy()
		r.afterPage = func() {
			at := r.route()
			_, _ = r.b.host.Propose(t.Context(), at.Shard, "acme", &internalv1.Command{ // fails while the namespace is paused
				NamespaceId: uint64(at.Namespace), Epoch: at.Epoch, Operation: &internalv1.Command_KeepAlive{KeepAlive: &flotillav1.KeepAliveRequest{Ids: []int64{4}}},
			})
		}
		require.NoError(t, r.swap())
		require.NotNil(t, r.get("instance"))
		require.NotNil(t, r.get("lock/4"))
	})
}

func TestRewindStartsOverIfTheChangesWereCompacted(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		r := newSlowRewind(t)
		r.put("lock/2", "", 2)
		r.copy()
		r.beforePause = func() {
			r.delete("lock/2")
			r.put("lock/3", "", 3)
			compact := &flotillav1.CompactRequest{Revision: r.get("lock/3").GetModRevision()}
			r.apply(&internalv1.Command{Operation: &internalv1.Command_Compact{Compact: compact}})
		}
		require.Error(t, r.swap())
		require.NotEqual(t, r.copied, r.route().Namespace)
		r.put("lock/1", "", 1)

		require.NoError(t, r.swap())
		require.Nil(t, r.get("lock/2"))
		require.NotNil(t, r.get("lock/3"))
		require.NotNil(t, r.get("lock/1"))
	})
}

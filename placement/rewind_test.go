package placement

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A rewind (an in-place restore to an earlier time) compares the restored backup with the live namespace, to find the keys and leases
// that were deleted after the backup. This test uses more keys than fit in one page or command of that comparison.
func TestRewindComparesTheBackupWithTheLiveNamespaceInPages(t *testing.T) {
	t.Parallel()
	b, ctx, limits := newMoverBench(t), t.Context(), tenancy.Limits{}.WithDefaults()
	route := func() namespaces.Route {
		b.forget()
		at, err := b.Route(ctx, "acme", "live")
		require.NoError(t, err)
		return at
	}

	apply := func(command *internalv1.Command) {
		at := route()
		command.NamespaceId, command.Epoch = uint64(at.Namespace), at.Epoch
		_, err := b.host.Propose(ctx, at.Shard, "acme", command)
		require.NoError(t, err)
	}

	query := func(req proto.Message) (proto.Message, error) {
		at := route()
		return b.host.Query(ctx, at.Shard, at.Namespace, shards.Linearizable, req)
	}
	for id := range int64(2) {
		apply(&internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
			Request: &flotillav1.GrantLeaseRequest{Id: id + 1, Ttl: durationpb.New(time.Hour)}, LeasesMax: 2,
		}}})
	}

	const txns, puts = 60, 100
	for i := range txns {
		txn := &flotillav1.TxnRequest{}
		for j := range puts {
			put := &flotillav1.PutRequest{Key: fmt.Appendf(nil, "%02d/%02d", i, j), Lease: 1}
			txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: put}})
		}
		apply(&internalv1.Command{Operation: &internalv1.Command_Txn{Txn: txn}})
	}

	backup, err := b.BeginBackup(ctx, "acme", "live", "")
	require.NoError(t, err)
	id, err := b.BeginReplacement(ctx, "acme", "live", limits, nil)
	require.NoError(t, err)
	var what backups.Restored
	for from := []byte(nil); what.Backup == nil; what.Parts++ {
		part, state, err := b.ReadBackup(ctx, backup, from, nil, 1<<18)
		require.NoError(t, err)
		require.NoError(t, b.WriteRestore(ctx, id, what.Parts, part.GetRows()))
		what.Backup, what.Base, from = state, state, part.GetTo()
	}
	require.NoError(t, b.EndBackup(ctx, backup))
	restored, err := b.CompleteRestore(ctx, id, what)
	require.NoError(t, err)

	apply(&internalv1.Command{Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{
		Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Start: []byte("40"), End: []byte("55")}},
	}}})
	apply(&internalv1.Command{Operation: &internalv1.Command_RevokeLease{RevokeLease: &flotillav1.RevokeLeaseRequest{Id: 2}}})
	_, err = b.Rewind(ctx, id, "acme", "live", limits, what.Backup, nil)
	require.NoError(t, err)

	_, err = query(&flotillav1.GetLeaseRequest{Id: 2})
	require.ErrorIs(t, err, mvcc.ErrLeaseNotFound)
	require.EqualValues(t, txns*puts, b.count())
	for i := range txns {
		answer, err := query(&flotillav1.GetRequest{Key: fmt.Appendf(nil, "%02d/99", i)})
		require.NoError(t, err)
		got, ok := answer.(*flotillav1.GetResponse)
		require.True(t, ok)
		require.Equal(t, i >= 40 && i < 55, got.GetKv().GetCreateRevision() > restored, i)
	}
}

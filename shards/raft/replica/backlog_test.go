package replica_test

import (
	"math"
	"os"
	"testing"

	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
)

// rewriteLog returns a log whose entries store a value of 1 MiB and then rewrite that value. Each given number adds one entry, which
// rewrites the value that many times.
func rewriteLog(t *testing.T, rewrites ...int) (log []statemachine.Entry) {
	t.Helper()
	put := &flotillav1.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)}
	for i, commands := range append([]int{1}, rewrites...) {
		command, err := proto.Marshal(&internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Put{Put: put}})
		require.NoError(t, err)
		entry := machine.AppendHeader(nil, machine.Header{Sequence: uint64(i)})
		for range commands {
			entry = machine.AppendCommand(entry, command)
		}
		log = append(log, statemachine.Entry{Index: uint64(i + 1), Cmd: entry})
		put.Value, put.IgnoreValue = nil, true
	}
	return log
}

func TestBacklogIsCommittedInSmallBatches(t *testing.T) {
	t.Parallel()
	in := newInstance(t)
	defer func() { require.NoError(t, in.store.Close()) }()
	slots := make(chan struct{}, 1)
	in.replica.LimitLargeBatches(slots)
	_, err := in.replica.Update(rewriteLog(t, 1, 1, 1, 1, 10, 2, 2, 1))
	require.NoError(t, err)
	var batches []int
	for _, w := range in.replica.Work() {
		batches = append(batches, w.Commands)
	}
	require.Equal(t, []int{11, 4, 1}, batches[1:], "a batch ends with the entry that takes it past 4 MiB")
	require.Len(t, in.told.results, 9)
	require.Empty(t, slots)
}

// Log entries that predate the limit on work per entry can write any amount of data. Such an entry is applied if it fits in an
// empty batch. Otherwise it fails, and no part of it is committed.
func TestOldEntryWithoutAWorkLimitIsAppliedOnlyIfItFitsInOneBatch(t *testing.T) {
	if os.Getenv("FLOTILLA_SLOW_TESTS") == "" {
		t.Skip("needs several GiB of memory: run make chaos")
	}
	in := newInstance(t)
	defer func() { require.NoError(t, in.store.Close()) }()
	in.told.mayHalt = true
	_, err := in.replica.Update(rewriteLog(t, 1, 1023, 1, 1025))
	require.ErrorAs(t, err, new(*store.TooLargeError))
	require.EqualValues(t, 4, in.replica.AppliedIndex(), "an entry that fits into an empty batch is applied")

	view := in.store.Shard(shardID).NewView()
	defer func() { require.NoError(t, view.Close()) }()
	revision, _, _, err := view.Namespace(1).Version([]byte("k"), math.MaxUint64)
	require.NoError(t, err)
	require.EqualValues(t, 2+1+1023+1, revision, "no part of the last entry is committed")
}

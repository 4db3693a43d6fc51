package replica_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
)

func TestRowHashDoesNotDependOnBatching(t *testing.T) {
	t.Parallel()
	const bytesMax = 1 << 20
	var log []statemachine.Entry
	for index := uint64(1); index <= 7; index++ {
		commands := []*internalv1.Command{
			{Operation: &internalv1.Command_HashRows{HashRows: &internalv1.RowSlice{BytesMax: bytesMax}}},
			{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: fmt.Append(nil, index)}}},
		}
		if index%3 != 0 {
			commands = commands[1:]
		}
		entry := machine.AppendHeader(nil, machine.Header{Sequence: index})
		for _, command := range commands {
			encoded, err := proto.Marshal(command)
			require.NoError(t, err)
			entry = machine.AppendCommand(entry, encoded)
		}
		log = append(log, statemachine.Entry{Index: index, Cmd: entry})
	}

	hashes := func(batchSize int) (list [][]byte) {
		in := newInstance(t)
		defer func() { require.NoError(t, in.store.Close()) }()
		for batch := range slices.Chunk(log, batchSize) {
			_, err := in.replica.Update(batch)
			require.NoError(t, err)
		}
		require.Len(t, in.told.results, len(log))
		for _, index := range []uint64{3, 6} {
			hash, err := in.replica.RowHash(t.Context(), &internalv1.RowSlice{Index: index, BytesMax: bytesMax})
			require.NoError(t, err)
			list = append(list, hash.GetHash())
		}
		_, err := in.replica.RowHash(t.Context(), &internalv1.RowSlice{Index: 4, BytesMax: bytesMax})
		require.ErrorIs(t, err, replica.ErrNotHashed)
		return list
	}

	want := hashes(1)
	require.NotEqual(t, want[0], want[1])
	require.Equal(t, want, hashes(len(log)))
}

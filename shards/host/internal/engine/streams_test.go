package engine

import (
	"bytes"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/shards/raft/transport"
	"github.com/flotillakv/flotilla/shards/store"
)

// The transport discards a snapshot whose sending replica has stopped. It returns no error, because an error would mark the
// receiving node as unreachable.
func TestStoppedReplicaSendsNoSnapshot(t *testing.T) {
	t.Parallel()
	st, err := store.Open(store.Config{Dir: t.TempDir()})
	require.NoError(t, err)
	streams := newStreams(func(sender replicaKey) bool { return sender == replicaKey{2, 1} })
	streaming := &streamTransport{transport.NoPeers{}, streams} // any attempt to connect would fail
	send := func(shard uint64) error {
		var number bytes.Buffer
		require.NoError(t, streams.register(&replica.Replica{}, st.Shard(shard).Snapshot(), &number))
		conn, err := streaming.GetSnapshotConnection(t.Context(), "n2")
		require.NoError(t, err)
		defer conn.Close()
		data := slices.Concat(make([]byte, headerBytes), number.Bytes(), make([]byte, sumBytes))
		return conn.SendChunk(raftpb.Chunk{ShardID: shard, From: 1, ReplicaID: 9, Data: data})
	}
	require.NoError(t, send(2))
	require.ErrorIs(t, send(3), transport.ErrNoPeers)
	require.Empty(t, streams.promised)
	require.Empty(t, streams.open)
	require.NoError(t, st.Close())
}

func TestLogIsRetainedForASnapshotReceiverOnlyUpToALimit(t *testing.T) {
	t.Parallel()
	streams := newStreams(nil)
	streams.await(replicaKey{2, 8}, awaited{index: 70, applied: 1000})
	streams.await(replicaKey{2, 9}, awaited{index: 50, applied: 500})
	require.Zero(t, streams.FirstNeeded(3, 1000, 600))
	require.Equal(t, uint64(50), streams.FirstNeeded(2, 1000, 600))
	require.Equal(t, uint64(70), streams.FirstNeeded(2, 1200, 600), "too many entries have been written since the first stream began")
	require.Zero(t, streams.FirstNeeded(2, 2000, 600))
	require.Empty(t, streams.awaited)
}

package admin

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// TestBackupRowsRoundTrip includes empty rows, and checks that invalid rows are rejected.
func TestBackupRowsRoundTrip(t *testing.T) {
	t.Parallel()
	rows := []*internalv1.MovedRow{{Table: 10, Key: []byte("key"), Value: make([]byte, 300)}, {}, {Table: 8, Removed: true}}
	version := &internalv1.MovedRow{Table: 2, Key: []byte("key"), Revision: 7, Value: make([]byte, 300)}
	history, encoded, err := encodeRows(append([]*internalv1.MovedRow{version}, rows...))
	require.NoError(t, err)
	versions, err := decodeRows(history)
	require.NoError(t, err)
	require.Len(t, versions, 1)
	require.True(t, proto.Equal(version, versions[0]))
	decoded, err := decodeRows(encoded)
	require.NoError(t, err)
	require.Len(t, decoded, len(rows))
	for i := range rows {
		require.True(t, proto.Equal(rows[i], decoded[i]))
	}
	for _, wrong := range [][]byte{encoded[:len(encoded)-1], encoded[1:], {0xff}, []byte("\x01\xff")} {
		_, err := decodeRows(wrong)
		require.True(t, mvcc.IsRefusal(err), "%q", wrong)
	}
}

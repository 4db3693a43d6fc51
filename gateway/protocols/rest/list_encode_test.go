package rest

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestKeyListIsEncodedInChunks(t *testing.T) {
	t.Parallel()
	for _, repeats := range []int{0, 1, 1000} {
		kvs := slices.Repeat([]*flotillav1.KeyValue{{Key: []byte(`"keys":[]`), Value: []byte("<a>")}, {Key: []byte{0xff}, Version: 2}}, repeats)
		list, pauses := keyList{Revision: "7", More: true, Next: `"keys":[]`}, 0
		got, err := encodeKeyList(list, kvs, func() { pauses++ })
		require.NoError(t, err)

		list.Keys = []listKey{}
		for _, kv := range kvs {
			list.Keys = append(list.Keys, listKeyOf(kv))
		}
		want, err := json.Marshal(list)
		require.NoError(t, err)
		require.Equal(t, string(want), string(got))
		require.Equal(t, len(got)/listSliceBytes, pauses)
	}
}

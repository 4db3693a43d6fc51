package shared

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func applyEdits(base []byte, all []*flotillav1.ConfigEdit) (result []byte) {
	for _, edit := range all {
		result = append(append(result, base[edit.GetOffset():][:edit.GetLength()]...), edit.GetInsert()...)
	}
	return result
}

func TestEditsBuildTheTarget(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		pieces := rapid.SliceOfN(rapid.SliceOfN(rapid.ByteRange('a', 'c'), 0, 3*blockBytes), 1, 6).Draw(t, "pieces")
		text := rapid.Map(rapid.SliceOfN(rapid.SampledFrom(pieces), 0, 12), func(parts [][]byte) []byte { return bytes.Join(parts, nil) })
		base, target := text.Draw(t, "base"), text.Draw(t, "target")
		require.Equal(t, string(target), string(applyEdits(base, edits(base, target))))
	})
}

func TestScatteredChangesInOneLongLineGiveSmallEdits(t *testing.T) {
	t.Parallel()
	var base, target []byte
	for i := range 20_000 {
		base = fmt.Appendf(base, `"route-%d":{"timeout":%d},`, i, i%7)
		switch i {
		case 3, 9000:
			target = fmt.Appendf(target, `"route-%d":{"timeout":250,"retries":2},`, i)
		case 15_000:
		default:
			target = fmt.Appendf(target, `"route-%d":{"timeout":%d},`, i, i%7)
		}
	}
	found := edits(base, target)
	require.Equal(t, target, applyEdits(base, found))
	require.Less(t, proto.Size(&flotillav1.ConfigDelta{Body: found}), 150)
}

package machine

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestPendingResponsesStayIntactWhileTheirBuffersGrow(t *testing.T) {
	t.Parallel()
	var p pendingAnswers
	// Each iteration simulates one log entry. The second outgrows the buffers that it reuses from the first, and the third starts
	// after those oversized buffers were released.
	for _, count := range []int{10, 4 * pendingReusedMax, 10} {
		answers := make([]*internalv1.RequestAnswer, count)
		for i := range answers {
			answers[i] = p.encode(digestOf(1, strconv.Itoa(i)), &flotillav1.PutResponse{Revision: uint64(count + i)})
			p.add(1, answers[i])
		}
		require.Len(t, p.list, count)
		for i, answer := range answers {
			digest := digestOf(1, strconv.Itoa(i))
			want, err := proto.Marshal(&flotillav1.PutResponse{Revision: uint64(count + i)})
			require.NoError(t, err)
			require.Equal(t, digest[:], answer.GetDigest())
			require.Equal(t, want, answer.GetResponse())
			require.Same(t, answer, p.list[i].answer)
			require.Same(t, answer, p.byDigest[digest])
		}
		p.reset()
	}
}

func TestOversizedBuffersOfPendingResponsesAreReleased(t *testing.T) {
	t.Parallel()
	small, large := &flotillav1.KeyValue{}, &flotillav1.KeyValue{Value: make([]byte, 110)}
	largeMax := pendingBytesReusedMax / (len(requestDigest{}) + proto.Size(large))
	require.Less(t, largeMax, pendingReusedMax, "large responses must reach the byte limit first")
	for _, test := range []struct {
		name     string
		response proto.Message
		count    int
		released bool
	}{
		{"at the response limit", small, pendingReusedMax, false},
		{"over the response limit", small, pendingReusedMax + 1, true},
		{"at the byte limit", large, largeMax, false},
		{"over the byte limit", large, largeMax + 1, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			var p pendingAnswers
			for i := range test.count {
				p.add(1, p.encode(digestOf(1, strconv.Itoa(i)), test.response))
			}
			p.reset()
			require.Empty(t, p.list)
			require.Empty(t, p.byDigest)
			require.Empty(t, p.messages)
			require.Empty(t, p.bytes)
			if test.released {
				require.Zero(t, p)
			} else {
				require.Positive(t, min(cap(p.list), cap(p.messages), cap(p.bytes)))
			}
		})
	}
}

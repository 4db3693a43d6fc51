package etcd

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
)

func TestNothingIsSentBetweenTheFragmentsOfAWatchResponse(t *testing.T) {
	t.Parallel()
	events := []*watch.Event{{Key: []byte("k")}}
	part := func(id int64) watch.Answer { return watch.Answer{WatchID: id, Events: events, Fragment: true} }
	last := func(id int64) watch.Answer { return watch.Answer{WatchID: id, Events: events} }
	for name, tt := range map[string]struct {
		responses []watch.Answer
		want      []int // the expected send order, as indexes into responses
	}{
		"no fragments":   {[]watch.Answer{last(0), {All: true}, last(1)}, []int{0, 1, 2}},
		"three watches":  {[]watch.Answer{part(0), part(1), last(2), part(1), last(0), last(0), last(1)}, []int{0, 4, 1, 3, 6, 2, 5}},
		"other requests": {[]watch.Answer{part(0), {WatchID: 1, Created: true}, {WatchID: 2, Canceled: true}, last(0)}, []int{0, 3, 1, 2}},
		"duplicate ID":   {[]watch.Answer{part(1), {WatchID: 1, Created: true, Canceled: true}, last(1)}, []int{0, 2, 1}},
		"canceled":       {[]watch.Answer{part(0), last(1), {Canceled: true}}, []int{0, 2, 1}},
		"progress":       {[]watch.Answer{part(1), {All: true}, {WatchID: 1}, {WatchID: 2}, last(1)}, []int{0, 4, 3}},
	} {
		var order fragmentOrder
		var got []int
		for i, a := range tt.responses {
			a.Latest = mvcc.Revision(i)
			require.NoError(t, order.deliver(&a, func(sent *watch.Answer) error {
				got = append(got, int(sent.Latest))
				return nil
			}))
		}
		require.Equal(t, tt.want, got, name)
		require.Zero(t, order.heldBytes, name)
	}
}

func TestResponsesQueuedBehindAFragmentedResponseAreBounded(t *testing.T) {
	t.Parallel()
	order := fragmentOrder{open: true, watchID: 1}
	large := &watch.Answer{WatchID: 2, Events: []*watch.Event{{Key: make([]byte, heldBytesMax)}}}
	require.NoError(t, order.deliver(large, nil))
	require.ErrorIs(t, order.deliver(large, nil), errHeldTooMuch)
}

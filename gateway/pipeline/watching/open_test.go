package watching_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	"github.com/flotillakv/flotilla/shards/watch"
)

func TestEndMethodClosesAllRegisteredWatchStreams(t *testing.T) {
	t.Parallel()
	f := newFleet()
	var open watching.Open
	early, gone, late := f.caller(t, watch.StreamConfig{}), f.caller(t, watch.StreamConfig{}), f.caller(t, watch.StreamConfig{})
	open.Add(early.Watches)
	open.Add(gone.Watches)()
	why := errors.New("the node is stopping")
	open.End(why)
	open.Add(late.Watches)
	for _, w := range []*caller{early, late} {
		_, err := w.Next(t.Context(), nil)
		require.ErrorIs(t, err, why)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := gone.Next(ctx, nil)
	require.ErrorIs(t, err, context.Canceled)
}

package connectapi

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/watch"
)

// The receive loop must recover from panics itself, because it runs on its own goroutine, outside the recovery middleware.
func TestReceivePanicClosesOnlyItsStream(t *testing.T) {
	t.Parallel()
	watches := route.NewExecutor(route.NewRouter(route.RouterConfig{}), nil, nil).NewWatches(t.Context(), watch.StreamConfig{})
	defer watches.Close()
	err := receiveWatches(t.Context(), func() (*flotillav1.WatchRequest, error) { panic("out of range") }, watches)
	require.ErrorContains(t, err, "panic: out of range")
	require.ErrorContains(t, err, "watch_panic_test.go", "the error includes the stack trace")
}

package route_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A pipeline stream sends its client a leader hint when another node leads a namespace's shard. It repeats the same hint at most once per
// second.
func TestPipelineSendsALeaderHintWhenAnotherNodeLeads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		var told []string
		p := route.NewExecutor(f.router(), fakeCatalog{}, nil).NewPipeline(time.Second,
			func(*flotillav1.Operation, proto.Message, error) {}, func(context.Context) error { return nil })
		p.Elsewhere(func(namespace, node string) { told = append(told, namespace+" "+node) })
		ctx := asTenant(t.Context(), tenancy.FullAccess())
		run := func(ops ...*flotillav1.Operation) (news []string) {
			told = nil
			p.Start(ctx, ops)
			synctest.Wait()
			return told
		}
		require.Equal(t, []string{"default n2"}, run(put(1, "a"), put(2, "b"), get(3, "c")))
		require.Empty(t, run(put(4, "a")))
		<-time.After(time.Second)
		require.Equal(t, []string{"default n2"}, run(get(5, "a")), "the hint is repeated after a second")
		f.set(func() { f.leader, f.believed = "n3", "n3" })
		require.Equal(t, []string{"default n3"}, run(put(6, "a")), "a new leader is reported immediately")

		<-time.After(time.Second)
		replica := get(7, "a")
		replica.GetGet().Serializable = true
		require.Empty(t, run(replica), "any node can serve a serializable read")
		f.set(func() { f.fail["n3"] = func() error { return errors.New("broken") } })
		require.Empty(t, run(put(8, "a")), "there is no hint for a failing node")
		f.set(func() { f.leader, f.believed = "n1", "n1" })
		require.Empty(t, run(put(9, "a")), "there is no hint if the local node is the leader")
		p.Wait()
	})
}

package route_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// A command that runs or resumes a schedule carries the caller's permissions to send to queues. They are omitted if the caller may send
// to every queue. They are also omitted if the cluster has older nodes, which would halt on a command that contains them.
func TestCommandsForSchedulesCarryTheCallersQueuePermissions(t *testing.T) {
	t.Parallel()
	some := tenancy.Permissions{{Actions: tenancy.ActionQueueSend, Prefix: []byte("a")}}
	run := &flotillav1.RunScheduleRequest{Name: "a"}
	for name, c := range map[string]struct {
		permissions tenancy.Permissions
		request     route.Request
		says        bool
	}{
		"run":              {some, run, true},
		"resume":           {some, &flotillav1.PauseScheduleRequest{Name: "a", Resume: true}, true},
		"delete":           {some, &flotillav1.DeleteScheduleRequest{Name: "a"}, false},
		"with full access": {tenancy.FullAccess(), run, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := &oneCommand{}
			kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
			ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{Tenant: "t", Permissions: c.permissions, Limits: tenancy.Limits{}.WithDefaults()})
			_, err := route.Do[proto.Message](ctx, kv, proto.CloneOf(c.request))
			require.Error(t, err)
			require.NotZero(t, host.last.GetNamespaceId(), "the request was admitted")
			var want *internalv1.KeyPrefixes
			if c.says {
				want = &internalv1.KeyPrefixes{Prefixes: [][]byte{[]byte("a")}}
			}
			require.True(t, proto.Equal(want, host.last.GetSendable()), "%v", host.last.GetSendable())
		})
	}
}

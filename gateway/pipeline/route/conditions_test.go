package route_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestNumberAndRateLimitConditionsAreValidated(t *testing.T) {
	t.Parallel()
	const number, limit = `compare {key: "k" number: 0}`, `compare {rate_limit {name: "a" rate: 1}}`
	nested := func(text string) string { return "failure {txn {" + text + "}}" }
	send := func(text string) (commandLevel uint32, err error) {
		host, txn := &oneCommand{}, &flotillav1.TxnRequest{}
		require.NoError(t, prototext.Unmarshal([]byte(text), txn))
		exec := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
		ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{Tenant: "t", Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{}.WithDefaults()})
		_, err = route.Do[proto.Message](ctx, exec, txn)
		return host.last.GetLevel(), err
	}

	writes := []string{limit, nested(limit), nested(number) + `success {put {key: "k"}}`, number + `request_id: "r" fence {lock: "l" token: 1}`}
	for _, text := range writes {
		level, _ := send(text)
		require.EqualValues(t, 12, level, text)
	}
	for _, text := range []string{
		limit + limit,
		nested(`compare {rate_limit {name: "a" rate: 1 cost: 2}}`),
		`compare {rate_limit {name: "a" rate: 1} number: 0}`,
		`compare {rate_limit {name: "a" rate: 1} relation: RELATION_LESS}`,
	} {
		_, err := send(text)
		require.ErrorAs(t, err, new(*mvcc.InvalidError), text)
	}
}

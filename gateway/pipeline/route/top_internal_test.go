package route

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestKeysOfARequestAreExtractedForTrafficStatistics(t *testing.T) {
	t.Parallel()
	txn := new(flotillav1.TxnRequest)
	require.NoError(t, prototext.Unmarshal([]byte(`compare {key: "a"} success {put {key: "a"}} success {delete {key: "b"}}
		failure {range {keys {prefix: "a"}}} failure {}`), txn))
	require.Equal(t, []top.Target{{Key: []byte("a")}, {Key: []byte("b")}, {Key: []byte("a"), Range: true}}, appendTargets(nil, machine.OpOf(txn), txn))
	for _, op := range machine.Requests() { // empty requests must not panic, because throttled requests are not validated
		require.NotPanics(t, func() { appendTargets(nil, op, op.Request()) })
	}
}

func TestTrafficStatisticsAllocateNothingForAGet(t *testing.T) {
	e, req := &Executor{top: top.New(top.Config{})}, &flotillav1.GetRequest{Key: []byte("k")}
	a := &admitted{principal: &tenancy.Principal{Tenant: "acme"}, namespace: "default", op: machine.OpOf(req), request: req}
	require.Zero(t, testing.AllocsPerRun(100, func() { e.track(t.Context(), a, nil, meter.Cost{ReadUnits: 1}, nil, shards.Now()) }))
}

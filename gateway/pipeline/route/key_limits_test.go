package route_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

func newMetered(local route.Local) *route.Executor {
	router := route.NewRouter(route.RouterConfig{Local: local, Level: func() uint32 { return machine.LevelServing }})
	return route.NewExecutor(router, fakeCatalog{}, meter.New(meter.Config{NodeID: "a"}, prometheus.NewRegistry()))
}

func keyWith(limits *tenancy.KeyLimits) *tenancy.Principal {
	return &tenancy.Principal{
		Tenant: "t", Permissions: tenancy.FullAccess(), KeyLimits: limits,
		Limits: tenancy.Limits{BytesPerSecond: 1 << 20, BytesBurst: 1 << 20}.WithDefaults(),
	}
}

// countingPipeline returns a pipeline and a counter of its successful operations.
func countingPipeline(e *route.Executor) (*route.Pipeline, *atomic.Int32) {
	succeeded := new(atomic.Int32)
	return e.NewPipeline(time.Minute, func(_ *flotillav1.Operation, _ proto.Message, err error) {
		if err == nil {
			succeeded.Add(1)
		}
	}, func(context.Context) error { return nil }), succeeded
}

// oneValue returns the same value for every key.
type oneValue struct {
	fakeHost
	value []byte
}

func (h *oneValue) QueryBatch(_ context.Context, _ shards.ShardID, batch *shards.QueryBatch) error {
	for i := range batch.Queries {
		batch.Answer(i, &flotillav1.GetResponse{Kv: &flotillav1.KeyValue{Value: h.value}}, nil)
	}
	return nil
}

func TestRateLimitedAPIKeyCannotExhaustTheTenantsByteRateWithReads(t *testing.T) {
	t.Parallel()
	for _, size := range []int{60 << 10, 512 << 10} {
		synctest.Test(t, func(t *testing.T) {
			e := newMetered(&oneValue{value: make([]byte, size)})
			p, succeeded := countingPipeline(e)
			reads := make([]*flotillav1.Operation, 40)
			for i := range reads {
				reads[i] = get(uint64(i), strconv.Itoa(i))
			}
			p.Start(tenancy.NewContext(t.Context(), keyWith(&tenancy.KeyLimits{Origin: "key", BytesPerSecond: 100_000})), reads)
			synctest.Wait()
			immediate := succeeded.Load()
			for range 60 {
				_, err := e.Meter().AdmitRequest(t.Context(), keyWith(nil), meter.Request{Class: meter.Bulk, Count: 1})
				require.NoError(t, err)
				<-time.After(100 * time.Millisecond)
			}
			p.Wait()
			require.Positive(t, immediate)
			require.Greater(t, succeeded.Load(), immediate, "reads wait for the key's rate")
		})
	}
}

func TestRateLimitedAPIKeyCanHaveOnlyAFewIgnoreValuePutsInFlight(t *testing.T) {
	t.Parallel()
	for want, limits := range map[int]*tenancy.KeyLimits{
		2: {Origin: "key", BytesPerSecond: 100_000}, 3: {Origin: "key", BytesPerSecond: 1 << 20}, 10: nil,
	} {
		host := &fakeHost{}
		p, succeeded := countingPipeline(newMetered(host))
		for range 2 { // the second round checks that completed writes no longer count toward the limit
			for i := range 10 {
				rewrite := put(uint64(i), "k")
				rewrite.GetPut().Value, rewrite.GetPut().IgnoreValue = nil, true
				p.Start(tenancy.NewContext(t.Context(), keyWith(limits)), []*flotillav1.Operation{rewrite})
			}
			require.Len(t, host.calls, want)
			for range want {
				host.answerPut()
			}
		}
		require.EqualValues(t, 2*want, succeeded.Load())
	}
}

func TestRateLimitedAPIKeysCannotCreateOrResumeSchedules(t *testing.T) {
	t.Parallel()
	create := &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
		Name: "a", Queue: "q", When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Minute)},
	}}
	inTxn := []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_PutSchedule{PutSchedule: create}}}
	for request, starts := range map[route.Request]bool{
		create:                                 true,
		&flotillav1.TxnRequest{Failure: inTxn}: true,
		&flotillav1.PauseScheduleRequest{Name: "a", Resume: true}: true,
		&flotillav1.PauseScheduleRequest{Name: "a"}:               false,
		&flotillav1.RunScheduleRequest{Name: "a"}:                 false,
		&flotillav1.DeleteScheduleRequest{Name: "a"}:              false,
	} {
		for limits, hasRate := range map[tenancy.KeyLimits]bool{{RequestsPerSecond: 9}: true, {BytesPerSecond: 9000}: true, {ConnectionsMax: 9}: false} {
			limits.Origin = "key"
			host := &oneCommand{}
			_, err := route.Do[proto.Message](tenancy.NewContext(t.Context(), keyWith(&limits)), newMetered(host), proto.CloneOf(request))
			rejected := starts && hasRate
			require.Equal(t, rejected, host.last.GetNamespaceId() == 0, "%T: %v", request, err)
			if rejected {
				require.ErrorContains(t, err, "cannot create, change or resume schedules")
			}
		}
	}
}

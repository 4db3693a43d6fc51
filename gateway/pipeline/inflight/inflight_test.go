package inflight_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const memoryBytes = 1 << 30

// fill begins calls until one fails, and returns the others.
func fill(t *testing.T, begin func() (*inflight.Call, error)) (calls []*inflight.Call) {
	t.Helper()
	for len(calls) < 100_000 {
		call, err := begin()
		if err != nil {
			require.ErrorAs(t, err, new(*tenancy.QuotaError))
			call.End()
			break
		}
		calls = append(calls, call)
	}
	return calls
}

func TestCallsAreLimitedByTenant(t *testing.T) {
	t.Parallel()
	l, connection := inflight.New(memoryBytes), new(meter.Connection)
	short := func() (*inflight.Call, error) { return l.BeginAs(connection, "noisy") }
	streams := fill(t, func() (*inflight.Call, error) {
		call, err := short()
		require.NoError(t, err)
		return call, call.Last()
	})
	require.Len(t, streams, 1+3072)
	others := fill(t, short)
	require.Len(t, others, 512+1024, "streams leave capacity for renewals")

	_, err := l.BeginAs(connection, "quiet")
	require.NoError(t, err)
	_, err = l.BeginAs(new(meter.Connection), "noisy")
	require.NoError(t, err, "each connection has one call")

	for _, call := range append(streams, others...) {
		call.End()
	}
	require.Len(t, fill(t, short), len(streams)+len(others))
}

func TestUnauthenticatedCallsCountTowardTheKnownTenantOrTheAddress(t *testing.T) {
	t.Parallel()
	l := inflight.New(memoryBytes)
	large := func(credential string) func() (*inflight.Call, error) {
		return func() (*inflight.Call, error) {
			call, err := l.Begin(nil, credential, "192.0.2.1:1234")
			require.NoError(t, err)
			return call, call.TryReserve(1 << 20)
		}
	}
	first, err := large("quiet key")()
	require.NoError(t, err)
	require.NoError(t, first.Authenticated(canceled(), "quiet"))
	first.End()

	strangers := fill(t, large("noisy key"))
	require.Len(t, strangers, 21)
	require.Empty(t, fill(t, large("another key")), "new credentials share the limit of their address")
	_, err = large("quiet key")()
	require.NoError(t, err)

	for _, call := range strangers {
		require.NoError(t, call.Authenticated(canceled(), "noisy"))
	}
	require.Empty(t, fill(t, large("noisy key")))
	second, err := large("second noisy key")()
	require.NoError(t, err)
	require.ErrorAs(t, second.Authenticated(canceled(), "noisy"), new(*tenancy.QuotaError))
}

func TestRequestWithNewCredentialWaitsForTheMemoryOfItsTenant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := inflight.New(memoryBytes)
		running := fill(t, func() (*inflight.Call, error) {
			call, err := l.BeginAs(nil, "tenant")
			require.NoError(t, err)
			return call, call.TryReserve(1 << 20)
		})
		unknown := func() (*inflight.Call, error) {
			call, err := l.Begin(nil, "", "192.0.2.1:1234")
			require.NoError(t, err)
			return call, call.TryReserve(1 << 20)
		}
		call, err := l.Begin(nil, "new token", "192.0.2.1:1234")
		require.NoError(t, err)
		require.NoError(t, call.TryReserve(1<<20))
		fill(t, unknown)

		moved := make(chan error, 1)
		go func() { moved <- call.Authenticated(t.Context(), "tenant") }()
		synctest.Wait()
		require.Empty(t, moved)
		require.Empty(t, fill(t, unknown), "the waiting request still counts toward its address")
		for _, other := range running {
			other.End()
		}
		require.NoError(t, <-moved)
	})
}

func TestMessagesCountAtTheirDecodedSize(t *testing.T) {
	t.Parallel()
	encode := func(m proto.Message) []byte {
		encoded, err := proto.Marshal(m)
		require.NoError(t, err)
		return encoded
	}
	batch := func(operations int) *flotillav1.BatchRequest {
		return &flotillav1.BatchRequest{Operations: make([]*flotillav1.Operation, operations)}
	}
	schema := batch(0).ProtoReflect().Descriptor()
	l := inflight.New(memoryBytes)
	begin := func() *inflight.Call {
		call, err := l.BeginAs(nil, "tenant")
		require.NoError(t, err)
		return call
	}

	call, tooLarge := begin(), new(*tenancy.TooLargeError)
	require.ErrorAs(t, call.Measure(encode(batch(600_000)), schema), tooLarge)
	packed, err := anypb.New(batch(600_000))
	require.NoError(t, err)
	wrapped := &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{{Operation: &flotillav1.Operation_Call{Call: packed}}}}
	require.ErrorAs(t, call.Measure(encode(wrapped), schema), tooLarge)
	require.ErrorAs(t, call.Measure([]byte(`{"operations":[`+strings.Repeat("{},", 600_000)), nil), tooLarge)
	require.NoError(t, call.Measure([]byte(`{"value":"\\\"`+strings.Repeat("{},", 600_000)+`"}`), nil), "strings have no elements")
	call.End()

	dense := encode(batch(200_000))
	require.Len(t, fill(t, func() (*inflight.Call, error) {
		call := begin()
		return call, call.Measure(dense, schema)
	}), 2)
}

func TestOrdinaryTransactionThatWasAdmittedIsNotRejectedOnceItIsRead(t *testing.T) {
	t.Parallel()
	batch := new(flotillav1.BatchRequest)
	for range 1000 {
		put := &flotillav1.PutRequest{Key: []byte("some/key"), Value: make([]byte, 32)}
		batch.Operations = append(batch.Operations, &flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: put}})
	}
	encoded, err := proto.Marshal(batch)
	require.NoError(t, err)
	l := inflight.New(memoryBytes)
	admitted := fill(t, func() (*inflight.Call, error) {
		call, err := l.BeginAs(nil, "tenant")
		require.NoError(t, err)
		return call, call.Reserve(canceled(), len(encoded), 0)
	})
	require.NotEmpty(t, admitted)
	for _, call := range admitted {
		require.NoError(t, call.Measure(encoded, batch.ProtoReflect().Descriptor()))
	}
}

// canceled returns a context with which a call does not wait for memory.
func canceled() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func TestCompressedMessagesCountAsTheyGrow(t *testing.T) {
	t.Parallel()
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err := w.Write(make([]byte, 8<<20))
	require.NoError(t, err)
	require.NoError(t, w.Close())
	l := inflight.New(memoryBytes)
	require.Len(t, fill(t, func() (*inflight.Call, error) {
		call, err := l.BeginAs(nil, "tenant")
		require.NoError(t, err)
		message, err := call.Inflate(compressed.Bytes(), 4<<20)
		if err == nil {
			require.Len(t, message, 4<<20)
		}
		return call, err
	}), 5)
}

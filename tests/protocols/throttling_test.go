package protocols_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// delayed is the outcome of a call that succeeds only after waiting.
const delayed = "delayed"

var bulk = strings.Repeat("v", 200_000)

// The promptly function runs the calls, and returns the outcome of the first call that fails or is delayed.
func promptly(calls ...func() string) string {
	for _, call := range calls {
		began := time.Now()
		if outcome := call(); outcome != ok {
			return outcome
		}
		if time.Since(began) >= 10*time.Millisecond {
			return delayed
		}
	}
	return ok
}

// owe makes the tenant exceed its byte rate limit by 150,000 bytes.
func (f *fixture) owe(c client, bytesPerSecond uint64) {
	f.limit(&flotillav1.Limits{BytesPerSecond: bytesPerSecond, BytesBurst: 50_000})
	require.Equal(f.t, ok, c.write("bulk", bulk))
	require.NotEqual(f.t, ok, c.write("bulk", bulk))
}

func smallCallsDuringDebt(f *fixture, connect func() client) string {
	c := connect()
	h := c.hold()
	write := func() string { return c.write("small", strings.Repeat("v", 1000)) }
	require.Equal(f.t, ok, write())
	f.owe(c, 5000)
	return promptly(h.renew, write, func() string { return c.read("small") }, h.release)
}

func largeReadsDuringDebt(f *fixture, connect func() client) string {
	c := connect()
	require.Equal(f.t, ok, c.write("bulk", bulk))
	f.owe(c, 5000)
	c.read("bulk")
	before := f.usage()
	outcome := c.read("bulk")
	require.Equal(f.t, before.GetReadUnits(), f.usage().GetReadUnits(), "a rejected read is free")
	require.Equal(f.t, ok, c.write("small", "v"))
	return outcome
}

func largeReadDuringShortDebt(f *fixture, connect func() client) string {
	c := connect()
	before := f.usage()
	f.owe(c, 100_000)
	outcome := c.read("bulk")
	require.InDelta(f.t, len(bulk), f.usage().GetBytesOut()-before.GetBytesOut(), 1000, "it is billed once")
	return outcome
}

func largeSwapsDuringDebt(f *fixture, connect func() client) string {
	c := connect()
	for i := range 2 {
		require.Equal(f.t, ok, c.write(fmt.Sprint("key-", i), bulk))
	}
	f.sendMessage(bulk)
	f.limit(&flotillav1.Limits{BytesPerSecond: 5000, BytesBurst: 150_000})
	require.Equal(f.t, ok, c.write("bulk", bulk))
	require.Equal(f.t, ok, c.swap("key-0"))
	defer func() { require.Equal(f.t, ok, c.write("small", "v")) }()
	return c.swap("key-1")
}

func renewalsAtRequestLimit(renewals int) func(*fixture, func() client) string {
	return func(f *fixture, connect func() client) string {
		c := connect()
		h := c.hold()
		f.limit(&flotillav1.Limits{RequestsPerSecond: 1, RequestsBurst: 1})
		require.NotEqual(f.t, ok, f.writeUntilRejected(c, 3))
		return promptly(append(slices.Repeat([]func() string{h.renew}, renewals), h.release)...)
	}
}

func (f *fixture) grantLease() int64 {
	lease, err := route.Do[*flotillav1.GrantLeaseResponse](f.direct(), f.exec, &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(f.t, err)
	return lease.GetId()
}

func (f *fixture) sendMessage(body string) {
	_, err := route.Do[proto.Message](f.direct(), f.exec, &flotillav1.SendMessagesRequest{Queue: queue, Messages: []*flotillav1.NewMessage{{Body: []byte(body)}}})
	require.NoError(f.t, err)
}

// receiveMessage sends a message, and returns the receipt of its delivery.
func (f *fixture) receiveMessage() string {
	f.sendMessage("v")
	received, err := route.Do[*flotillav1.ReceiveMessagesResponse](f.direct(), f.exec, &flotillav1.ReceiveMessagesRequest{Queue: queue})
	require.NoError(f.t, err)
	return received.GetMessages()[0].GetReceipt()
}

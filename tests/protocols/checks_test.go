package protocols_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// The outcomes type holds the expected result for each protocol family, as a regular expression. An entry for a single protocol overrides
// the entry for its family.
type outcomes map[string]string

// The except method overrides the expected outcome for a protocol that deliberately behaves differently.
func (o outcomes) except(protocol, outcome string) outcomes {
	o = maps.Clone(o)
	o[protocol] = outcome
	return o
}

func everywhere(outcome string) outcomes {
	return outcomes{"native": outcome, "etcd": outcome, "SQS": outcome}
}

var (
	unauthenticated = outcomes{"native": "UNAUTHENTICATED", "etcd": rpctypes.ErrInvalidAuthToken.Error(), "SQS": "UnrecognizedClientException"}
	denied          = outcomes{"native": "PERMISSION_DENIED", "etcd": rpctypes.ErrPermissionDenied.Error(), "SQS": "AccessDeniedException"}
	notAllowed      = denied.except("native", "ADDRESS_NOT_ALLOWED").except("etcd", "flotilla: the address .* is not on the .* allow-list.*")
	throttled       = outcomes{"native": "QUOTA_EXCEEDED", "etcd": rpctypes.ErrTooManyRequests.Error(), "SQS": "RequestThrottled"}
	full            = outcomes{"native": "QUOTA_EXCEEDED", "etcd": rpctypes.ErrNoSpace.Error(), "SQS": "OverLimit"}
	tooLarge        = outcomes{"native": "TOO_LARGE", "etcd": rpctypes.ErrRequestTooLarge.Error(), "SQS": "InvalidParameterValueException"}
	internal        = outcomes{"native": "INTERNAL", "etcd": "flotilla: .*server.*", "SQS": "InternalFailure"}

	// The variable `large` is just big enough to count toward the node's memory limit for unread responses. Smaller responses are exempt.
	large = strings.Repeat("v", intercept.SmallAnswerBytes+1)
)

var checks = []struct {
	name string
	run  func(f *fixture, connect func() client) string
	want outcomes
}{
	{"revocation during a wait", func(f *fixture, connect func() client) string {
		defer func() { require.Zero(f.t, f.stored(), "an etcd candidate's key is deleted") }()
		return f.interrupt(connect(), func() { require.NoError(f.t, f.catalog.RevokeAPIKey(f.t.Context(), f.tenant, f.keyID)) })
	}, unauthenticated},
	// A parked receive rechecks its API key before it returns a message, as a watch does before each event.
	{"revocation just before a wait succeeds", func(f *fixture, connect func() client) string {
		return f.interrupt(connect(), func() {
			require.NoError(f.t, f.catalog.RevokeAPIKey(f.t.Context(), f.tenant, f.keyID))
			for _, wake := range []route.Request{
				&flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte(leaderKey)}},
				&flotillav1.SendMessagesRequest{Queue: queue, Messages: []*flotillav1.NewMessage{{Body: []byte("v")}}},
			} {
				_, err := route.Do[proto.Message](f.direct(), f.exec, wake)
				require.NoError(f.t, err)
			}
		})
	}, unauthenticated},
	{"suspension during a wait", func(f *fixture, connect func() client) string {
		return f.interrupt(connect(), func() {
			_, err := f.catalog.SuspendTenant(f.t.Context(), f.tenant)
			require.NoError(f.t, err)
		})
	}, denied.except("native", "TENANT_SUSPENDED")},
	// The SQS API returns an empty response here, because SQS clients poll again after an empty response, but may exit after an error.
	{"shutdown during a wait", func(f *fixture, connect func() client) string {
		return f.interrupt(connect(), f.stop)
	}, outcomes{"native": "SHUTTING_DOWN", "etcd": rpctypes.ErrStopped.Error(), "SQS": empty}},

	{"a revoked key", func(f *fixture, connect func() client) string {
		c := connect()
		require.NoError(f.t, f.catalog.RevokeAPIKey(f.t.Context(), f.tenant, f.keyID))
		return f.writeUntilRejected(c, 1)
	}, unauthenticated},
	{"a missing permission", func(f *fixture, connect func() client) string {
		c := connect()
		f.newKey(tenancy.Permissions{{Actions: tenancy.ActionRead}})
		return f.writeUntilRejected(c, 1)
	}, denied},

	{"the tenant's allow-list", func(f *fixture, connect func() client) string { return f.exclude(connect(), "") }, notAllowed},
	{"the key's allow-list", func(f *fixture, connect func() client) string { return f.exclude(connect(), f.keyID) }, notAllowed},
	{"an allow-list behind a trusted proxy", func(f *fixture, connect func() client) string {
		f.allow("", "2001:db8::/32", proxyAddress)
		f.viaProxy, f.forwardedFor = true, "2001:db8::7"
		c := connect()
		require.Equal(f.t, ok, c.write("key", "v"))
		f.forwardedFor = "2001:db8::7, 198.51.100.1" // the proxy has appended the real address
		return f.writeUntilRejected(c, 1)
	}, notAllowed},
	{"an allow-list behind a TCP load balancer", func(f *fixture, connect func() client) string {
		f.allow("", "198.51.100.1")
		f.balancedFor, f.forwardedFor = "198.51.100.1", "192.0.2.1" // the client has forged the header
		c := connect()
		require.Equal(f.t, ok, c.write("key", "v"))
		f.allow("", "192.0.2.1", balancerAddress)
		return f.writeUntilRejected(c, 1)
	}, notAllowed},
	{"a change of the tenant's allow-list during a wait", func(f *fixture, connect func() client) string {
		defer func() { require.Zero(f.t, f.stored(), "an etcd candidate's key is deleted") }()
		f.allow("", clientAddress)
		return f.interrupt(connect(), func() { f.allow("", "192.0.2.0/24") })
	}, notAllowed},
	{"a change of the key's allow-list during a wait", func(f *fixture, connect func() client) string {
		return f.interrupt(connect(), func() { f.allow(f.keyID, "192.0.2.0/24") })
	}, notAllowed},

	{"requests_per_second", exceed(&flotillav1.Limits{RequestsPerSecond: 1, RequestsBurst: 2}, 3), throttled},
	{"bytes_per_second", exceed(&flotillav1.Limits{BytesPerSecond: 1, BytesBurst: 30_000}, 3), throttled},
	{"small calls during byte debt", smallCallsDuringDebt, everywhere(ok)},
	// "Byte debt" means that the tenant has exceeded its byte rate limit. An SQS receive cannot be undone, so the first large receive
	// succeeds and the next one returns no messages.
	{"a large read during byte debt", largeReadsDuringDebt, throttled.except("SQS", empty)},
	{"a large read during a short byte debt", largeReadDuringShortDebt, everywhere(ok)},
	{"large previous values during byte debt", largeSwapsDuringDebt, throttled.except("SQS", empty)},
	{"renewals and a release at the request limit", renewalsAtRequestLimit(20), everywhere(ok)},
	// The etcd API delays excess renewals instead of rejecting them, because etcd clients would mistake an error for a lost lease.
	{"too many renewals", renewalsAtRequestLimit(200), throttled.except("etcd", delayed)},
	{"request_bytes_max", exceed(&flotillav1.Limits{RequestBytesMax: 17_000}, 1), tooLarge},
	{"stored_bytes_max", exceed(&flotillav1.Limits{StoredBytesMax: 30_000}, 3), full},
	{"keys_max and messages_max", exceed(&flotillav1.Limits{KeysMax: 2, MessagesMax: 2}, 3), full},
	// The next two limits do not apply to SQS: messages have no keys, and each queue has its own size limit. etcd defines no error for a
	// key that is too long, so the etcd API returns Flotilla's message.
	{"value_bytes_max", exceed(&flotillav1.Limits{ValueBytesMax: 17_000}, 1), tooLarge.except("SQS", ok)},
	{"key_bytes_max", exceed(&flotillav1.Limits{KeyBytesMax: 2}, 1), tooLarge.except("SQS", ok).except("etcd", ".*key_bytes_max.*")},
	{"an API key's byte rate", func(f *fixture, connect func() client) string {
		c := connect()
		f.limitKey(&flotillav1.APIKeyLimits{BytesPerSecond: new(uint64(30_000))})
		return f.writeUntilRejected(c, 3)
	}, throttled},
	{"an API key's connections", func(f *fixture, connect func() client) string {
		f.limitKey(&flotillav1.APIKeyLimits{ConnectionsMax: new(uint64(1))})
		require.Equal(f.t, ok, connect().write("first", "v"))
		return f.writeUntilRejected(connect(), 1)
	}, throttled.except("SQS", "OverLimit")},
	{"renewals and a release at an API key's request limit", func(f *fixture, connect func() client) string {
		c := connect()
		h := c.hold()
		f.limitKey(&flotillav1.APIKeyLimits{RequestsPerSecond: new(uint64(1))})
		require.NotEqual(f.t, ok, f.writeUntilRejected(c, 3))
		return promptly(h.renew, h.renew, h.release)
	}, everywhere(ok)},
	{"connections_max", func(f *fixture, connect func() client) string {
		f.limit(&flotillav1.Limits{ConnectionsMax: 1})
		require.Equal(f.t, ok, connect().write("first", "v"))
		return f.writeUntilRejected(connect(), 1)
	}, throttled.except("SQS", "OverLimit")},

	// The SQS client is billed one more write unit, because its read is a receive, which updates the message.
	{"the bill for a write and a read", func(f *fixture, connect func() client) string {
		c := connect()
		before := f.usage()
		require.Equal(f.t, ok, c.write("key", strings.Repeat("v", 2500)))
		require.Equal(f.t, ok, c.read("key"))
		after := f.usage()
		return fmt.Sprintf("%d requests, %d write units, %d read units",
			after.GetRequests()-before.GetRequests(), after.GetWriteUnits()-before.GetWriteUnits(), after.GetReadUnits()-before.GetReadUnits())
	}, everywhere("2 requests, 3 write units, 1 read units").except("SQS", "2 requests, 4 write units, 1 read units")},
	{"the access log", func(f *fixture, connect func() client) string {
		require.Equal(f.t, ok, connect().write("key", "v"))
		synctest.Wait()
		var line access.Line
		for text := range strings.Lines(f.access.String()) {
			require.NoError(f.t, json.Unmarshal([]byte(text), &line))
		}
		require.Equal(f.t, f.tenant, line.Tenant)
		require.Contains(f.t, line.Credential, f.keyID)
		require.NotEmpty(f.t, line.RequestID)
		require.NotContains(f.t, line.Procedure, "other")
		return line.Code
	}, everywhere(ok)},

	{"an unread response", func(f *fixture, connect func() client) string {
		c := connect()
		// The response must be larger than the connection's buffer. The SQS API rejects a message of that size, so the test sends it a
		// smaller message of quote characters, which double in size when they are escaped in JSON.
		if c.write("key", strings.Repeat("v", 1400<<10)) != ok {
			require.Equal(f.t, ok, c.write("key", strings.Repeat(`"`, 700<<10)))
		}
		synctest.Wait()
		f.frozen.Store(true)
		go c.read("key")
		<-time.After(5 * time.Second)
		require.Greater(f.t, f.unread.Bytes(), 1<<20, "it counts toward the response buffer")
		<-time.After(intercept.TimeoutMax + intercept.StallDefault)
		for i := 0; i < 100 && f.unread.Bytes() > 0; i++ {
			runtime.GC() // grpc-go releases a closed connection's buffers only during garbage collection
		}
		return fmt.Sprintf("%d bytes", f.unread.Bytes())
	}, everywhere("0 bytes")},
	// A pipeline stream buffers all of its results, however small, so the server closes the stream when the response buffer is full.
	{"a small response with a full buffer", withFullBuffer(func(c client) string { return c.write("small", "v") }), everywhere(ok).except("pipeline", "OUTCOME_UNKNOWN")},
	{"a wait with a full buffer", func(f *fixture, connect func() client) string {
		c := connect()
		f.fillBuffer()
		return strings.TrimPrefix(f.interrupt(c, func() {}), "returned early: ")
	}, throttled.except("pipeline", "still waiting").except("SQS", empty)},
	// SQS polls never return an error when a limit is reached. The messages are redelivered after their visibility timeout.
	{"a large read with a full buffer", withFullBuffer(func(c client) string { return c.read("key") }), throttled.except("pipeline", "OUTCOME_UNKNOWN").except("SQS", empty)},
	{
		"an applied write with a full buffer", withFullBuffer(func(c client) string { return c.swap("key") }),
		outcomes{"native": "OUTCOME_UNKNOWN", "etcd": rpctypes.ErrTimeout.Error(), "SQS": empty},
	},

	{"a large request while others use the tenant's memory", func(f *fixture, connect func() client) string {
		c := connect()
		require.Equal(f.t, ok, c.write("key", "v"))
		release := f.fillRequests()
		require.Equal(f.t, ok, c.write("small", "v"))
		before := f.stored()
		outcome := c.write("large", strings.Repeat("v", 100_000))
		require.Equal(f.t, before, f.stored())
		release()
		require.Equal(f.t, ok, c.write("large", strings.Repeat("v", 100_000)))
		return outcome
	}, throttled},
	{"a large request while others briefly use the tenant's memory", func(f *fixture, connect func() client) string {
		c := connect()
		require.Equal(f.t, ok, c.write("key", "v"))
		time.AfterFunc(time.Second, f.fillRequests())
		return c.write("large", strings.Repeat("v", 100_000))
	}, everywhere(ok).except("gRPC", throttled["native"]).except("SQS", throttled["SQS"])},
	// A connection's first call is exempt, so the test makes a second one over each protocol that can.
	{"a second wait while the tenant has too many", func(f *fixture, connect func() client) string {
		c := connect()
		f.fillStreams()
		go c.wait()
		synctest.Wait()
		require.Equal(f.t, ok, connect().write("key", "v"))
		return strings.TrimPrefix(f.interrupt(c, func() {}), "returned early: ")
	}, everywhere("still waiting").except("gRPC", throttled["native"]).except("pipeline", throttled["native"]).except("etcd-gRPC", throttled["etcd"])},

	{"a panic in a write", withPanic(func(c client) string { return c.write("key", "v") }), internal},
	{"a panic in a read", withPanic(func(c client) string { return c.read("key") }), internal},
}

func TestEveryProtocolReturnsTheExpectedOutcomes(t *testing.T) {
	t.Parallel()
	for _, p := range protocols {
		t.Run(p.name, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				if !fakeclock.Active() {
					t.Skip("the checks depend on the fake clock and the buffer size of the in-memory network")
				}
				h := shardstest.Start(t, prometheus.NewRegistry(), 2)
				cat := catalogtest.New(t, catalogtest.NewHost(h), 2)
				for i, check := range checks {
					t.Log(check.name) // subtests are not possible on the fake clock
					f := newFixture(t, h, cat, tenancy.TenantID(fmt.Sprint("tenant-", i)))
					end := sync.OnceFunc(func() { close(f.closed); f.stop(); f.serving.Wait() })
					t.Cleanup(end)
					got, want := check.run(f, func() client { return p.connect(f) }), cmp.Or(check.want[p.name], check.want[p.family])
					if !regexp.MustCompile("^" + want + "$").MatchString(got) {
						t.Errorf("%s: got %q, want %q", check.name, got, want)
					}
					end()
				}
			})
		})
	}
}

// interrupt starts a blocking call, runs the `event` callback while the call waits, and returns the outcome of the call.
func (f *fixture) interrupt(c client, event func()) string {
	done := make(chan string, 1)
	go func() { done <- c.wait() }()
	select {
	case outcome := <-done:
		return "returned early: " + outcome
	case <-time.After(2500 * time.Millisecond): // so that the event falls between two periodic checks of the API key
	}
	event()
	select {
	case outcome := <-done:
		return outcome
	case <-time.After(2 * intercept.StillValidEvery):
		return "still waiting"
	}
}

// writeUntilRejected makes up to the given number of writes, and returns the first error, or the "ok" outcome. It checks that a rejected
// write stored nothing.
func (f *fixture) writeUntilRejected(c client, writes int) string {
	for i := range writes {
		before := f.stored()
		if outcome := c.write(fmt.Sprint("key-", i), strings.Repeat("v", 20_000)); outcome != ok {
			require.Equal(f.t, before, f.stored(), "after %s", outcome)
			return outcome
		}
		require.Equal(f.t, before+1, f.stored())
	}
	return ok
}

// exclude removes the client's address from the allow-list of an API key, or of the tenant if keyID is empty. It returns the outcome of the
// next write.
func (f *fixture) exclude(c client, keyID string) string {
	f.forwardedFor = "192.0.2.1" // ignored, because the client is not a trusted proxy
	f.allow("", clientAddress)
	f.allow(f.keyID, clientAddress)
	require.Equal(f.t, ok, c.write("key", "v"))
	f.allow(keyID, "192.0.2.0/24")
	return f.writeUntilRejected(c, 1)
}

func exceed(limits *flotillav1.Limits, writes int) func(*fixture, func() client) string {
	return func(f *fixture, connect func() client) string {
		c := connect()
		f.limit(limits)
		return f.writeUntilRejected(c, writes)
	}
}

func withFullBuffer(call func(client) string) func(*fixture, func() client) string {
	return func(f *fixture, connect func() client) string {
		c := connect()
		require.Equal(f.t, ok, c.write("key", large))
		synctest.Wait()
		f.fillBuffer()
		return call(c)
	}
}

func withPanic(call func(client) string) func(*fixture, func() client) string {
	return func(f *fixture, connect func() client) string {
		c := connect()
		f.shards.broken.Store(true)
		outcome := call(c)
		f.shards.broken.Store(false)
		require.Equal(f.t, ok, c.write("key", "v"), "the server still works")
		require.Regexp(f.t, `request_id=\w+ err="panic: planted`, f.log.String())
		return outcome
	}
}

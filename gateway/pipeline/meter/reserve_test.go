package meter_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A flood is one kind of heavy traffic. Each call makes one attempt to transfer the given number of bytes, and reports whether
// the attempt was admitted.
type flood func(ctx context.Context, m *meter.Meter, p *tenancy.Principal, bytes int) bool

func floodWrites(ctx context.Context, m *meter.Meter, p *tenancy.Principal, bytes int) bool {
	ctx, _ = meter.WithCall(ctx)
	_, err := m.Admit(ctx, p, 1, 0) // a small read comes first, like the queue lookup of an SQS send
	if err == nil {
		_, err = m.AdmitRequest(ctx, p, meter.Request{Class: meter.Write, Count: 1, Bytes: bytes})
	}
	return err == nil
}

func floodReads(ctx context.Context, m *meter.Meter, p *tenancy.Principal, bytes int) bool {
	o, err := m.Admit(ctx, p, 1, 0)
	if o.Provisional() {
		var ok bool
		if o, ok = o.Afford(bytes); !ok {
			o.Discard(bytes)
			o, err = o.Await(ctx, bytes)
		}
	}
	if err == nil {
		o.Answered(meter.Cost{Bytes: bytes})
	}
	return err == nil
}

func floodReceives(ctx context.Context, m *meter.Meter, p *tenancy.Principal, bytes int) bool {
	o, err := m.AdmitRequest(ctx, p, keyed(meter.Receive, "queue"))
	o.Answered(meter.Cost{Bytes: bytes})
	return err == nil
}

func floodEvents(ctx context.Context, m *meter.Meter, p *tenancy.Principal, bytes int) bool {
	throttle := m.EventThrottle(func() *tenancy.Principal { return p })
	return throttle.Try(bytes) || throttle.Wait(ctx, bytes) == nil
}

// This test overloads a tenant's byte rate with each kind of traffic. The rate limit must hold, the heavy traffic must still make
// progress, and smaller requests must never be delayed.
func TestHeavyTrafficDoesNotDelaySmallRequests(t *testing.T) {
	t.Parallel()
	for name, floods := range map[string][]flood{
		"writes": {floodWrites}, "reads": {floodReads}, "receives": {floodReceives}, "events": {floodEvents},
		"all": {floodWrites, floodReads, floodReceives, floodEvents},
	} {
		for size, bytes := range map[string]int{"large": 1 << 20, "small": 30 << 10} {
			t.Run(size+" "+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					const seconds = 60
					c := newCluster(t, "a", "b", "c")
					p := standard(t, "tenant")
					ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
					var all sync.WaitGroup
					defer all.Wait()
					defer cancel()
					moved := make([]atomic.Int64, len(floods))
					for i := range 48 {
						all.Go(func() {
							for kind := i % len(floods); ctx.Err() == nil; <-time.After(time.Duration(20+i) * time.Millisecond) {
								if floods[kind](ctx, c.meters[c.names[i%3]], p, bytes) {
									moved[kind].Add(int64(bytes))
								}
							}
						})
					}

					for i := 0; ctx.Err() == nil; i++ {
						began := time.Now()
						for _, small := range []flood{floodWrites, floodReads, floodEvents} {
							require.True(t, small(t.Context(), c.meters[c.names[i%3]], p, 4000))
						}
						require.Zero(t, time.Since(began))
						<-time.After(100 * time.Millisecond)
					}

					total := 0
					for i := range moved {
						total += int(moved[i].Load())
						t.Logf("flood %d moved %d MiB", i, moved[i].Load()>>20)
						require.Greater(t, int(moved[i].Load()), 2*p.Limits.BytesPerSecond, "flood %d", i)
					}
					require.InEpsilon(t, seconds*p.Limits.BytesPerSecond+p.Limits.BytesBurst, total, 0.05)
				})
			})
		}
	}
}

func TestLargeWritesProgressWhileTheTenantIsOverItsByteRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, p := newCluster(t, "a").meters["a"], standard(t, "tenant")
		require.True(t, floodReads(t.Context(), m, p, 60*p.Limits.BytesPerSecond))
		admitted := 0
		for range 100 {
			if floodWrites(t.Context(), m, p, 1<<20) {
				admitted++
			}
			<-time.After(200 * time.Millisecond)
		}
		require.Equal(t, 19, admitted, "a sixteenth of the rate for almost 20 s")
	})
}

func keyed(class meter.Class, key string) meter.Request {
	return meter.Request{Class: class, Count: 1, Message: &flotillav1.GetRequest{Key: []byte(key)}}
}

func TestOverLimitReadsOfALargeValueDoNotThrottleReadsOfOtherKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, p := newCluster(t, "a").meters["a"], standard(t, "tenant")
		require.True(t, floodWrites(t.Context(), m, p, 2*p.Limits.BytesBurst))
		discarded := 0
		for {
			o, err := m.AdmitRequest(t.Context(), p, keyed(meter.Read, "large"))
			if err != nil {
				break
			}
			o.Discard(1 << 20)
			discarded += 1 << 20
		}
		require.Equal(t, 8*p.Limits.BytesBurst, discarded)
		o, err := m.AdmitRequest(t.Context(), p, keyed(meter.Read, "small"))
		require.NoError(t, err)
		_, ok := o.Afford(100)
		require.True(t, ok)
	})
}

func TestWriteWithALargeResponseDoesNotThrottleSmallWritesToOtherKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, p := newCluster(t, "a").meters["a"], standard(t, "tenant")
		require.True(t, floodWrites(t.Context(), m, p, 2*p.Limits.BytesBurst))
		swap := func(key string, bytes int) error {
			o, err := m.AdmitRequest(t.Context(), p, keyed(meter.Unsized, key))
			o.Answered(meter.Cost{Bytes: bytes})
			return err
		}
		require.NoError(t, swap("large", 4<<20))
		require.Error(t, swap("large", 4<<20))
		require.NoError(t, swap("mutex", 100))

		returned := 4 << 20
		for i := range 100 {
			if swap(fmt.Sprint("large-", i), 4<<20) == nil {
				returned += 4 << 20
			}
		}
		require.Equal(t, p.Limits.BytesBurst, returned, "other keys do not bypass the rate")
	})
}

func TestQuietConnectionIsServedWhileAnotherExhaustsTheRateLimit(t *testing.T) {
	t.Parallel()
	for _, node := range []string{"a", "c"} { // node c holds the tenant's token buckets
		synctest.Test(t, func(t *testing.T) {
			const seconds = 60
			c := newCluster(t, "a", "b", "c")
			p := principal(c.tenantOf("c"), tenancy.Limits{RequestsPerSecond: 20})
			admitted := 0
			call := func(connection *meter.Connection) error {
				_, err := c.meters[node].AdmitRequest(t.Context(), p, meter.Request{Class: meter.Read, Count: 1, Connection: connection})
				if err == nil {
					admitted++
				}
				return err
			}
			var noisy, quiet meter.Connection
			for i := range seconds * 100 {
				for call(&noisy) == nil {
					require.Less(t, admitted, 2*seconds*20)
				}
				if i%200 == 199 {
					require.NoError(t, call(&quiet))
				}
				<-time.After(10 * time.Millisecond)
			}
			require.InDelta(t, (seconds+1)*20, admitted, 10)
		})
	}
}

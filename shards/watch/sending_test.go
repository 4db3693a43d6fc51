package watch_test

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Many clients read one response and then stall. The memory for their unsent responses must stay close to the tenant's limit, both
// for live events and for events from history. Once the clients read again, every stream must receive all events.
//
//nolint:paralleltest // the test measures the heap of the whole process
func TestStalledStreamsStayWithinTheTenantsLimitOnUnsentBytes(t *testing.T) {
	const streams, events, valueBytes, bound = 300, 4, 128 << 10, 4 << 20
	for _, test := range []struct {
		name   string
		live   bool
		prevKV bool
	}{{"live", true, false}, {"live, with the versions before", true, true}, {"history", false, false}, {"history, with the versions before", false, true}} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newShard(t, watch.Config{SendingBytesMax: bound, TenantBytesMax: bound})
				write := func() {
					for i := range events {
						s.put(fmt.Sprint("k", i), strings.Repeat("v", valueBytes))
						synctest.Wait()
					}
				}

				write()
				from := s.state.Revision + 1
				if !test.live {
					write()
				}
				clients := make([]*client, streams)
				for i := range clients {
					clients[i] = newClient(t, s, watch.StreamConfig{})
					spec := prefixSpec("")
					spec.From, spec.PrevKV = from, test.prevKV
					clients[i].create(spec)
					clients[i].next()
				}

				if test.live {
					write()
				}
				before := heapBytes()
				errs := make(chan error, streams)
				goOn := make(chan struct{})
				var read sync.WaitGroup
				for _, c := range clients {
					read.Go(func() {
						var answers []watch.Answer
						for seen := 0; seen < events; {
							var err error
							if answers, err = c.Next(t.Context(), answers[:0]); err != nil {
								errs <- err
								return
							}

							for _, a := range answers {
								seen += len(a.Events)
							}
							<-goOn // simulate a send that blocks
							runtime.KeepAlive(answers)
						}

						c.Close()
					})
				}
				synctest.Wait()
				grown := int64(heapBytes()) - int64(before)
				t.Logf("%d MiB for %d streams", grown>>20, streams)
				require.Less(t, grown, int64(2*bound+16*valueBytes))
				require.Greater(t, s.accounts.SendingBytes(), int64(bound), "the limit is reached, so some streams are waiting")

				close(goOn)
				read.Wait()
				require.Empty(t, errs)
				require.Zero(t, s.accounts.SendingBytes())
				require.Zero(t, s.accounts.Watches())
			})
		})
	}
}

// The number of a tenant's watch streams on a node is limited. A stream counts only once it has created a watch.
func TestWatchStreamsPerTenantAreLimited(t *testing.T) {
	t.Parallel()
	s := newShard(t, watch.Config{})
	owner := watch.Owner{Tenant: "t", Namespace: testNamespace, StreamsMax: 2}
	one, two, three := newClient(t, s, watch.StreamConfig{}), newClient(t, s, watch.StreamConfig{}), newClient(t, s, watch.StreamConfig{})
	for _, c := range []*client{one, two, two} {
		require.NoError(t, c.Create(s.hub, owner, keySpec("a")))
	}
	var quota *tenancy.QuotaError
	require.ErrorAs(t, three.Create(s.hub, owner, keySpec("a")), &quota)
	require.Equal(t, &tenancy.QuotaError{Limit: "watch_streams_max", Value: 2}, quota)
	require.Zero(t, three.Watches())
	other := owner
	other.Tenant = "u"
	require.NoError(t, newClient(t, s, watch.StreamConfig{}).Create(s.hub, other, keySpec("a")), "each tenant has its own limit")

	one.Cancel(1)
	require.ErrorAs(t, three.Create(s.hub, owner, keySpec("a")), &quota, "a stream still counts after its last watch is canceled")
	one.Close()
	require.NoError(t, three.Create(s.hub, owner, keySpec("a")))
}

// If the previous values of a deletion are too large for one response, the watch is not canceled and still gets every event. However,
// some events lack their previous value, unless the watch accepts fragmented responses.
func TestDeletionWithOversizedPreviousValuesDoesNotCancelTheWatch(t *testing.T) {
	t.Parallel()
	const keys, valueBytes = 20, 1 << 20
	for _, test := range []struct {
		name           string
		live, fragment bool
		want           int // number of events with a previous value
	}{
		{"live", true, false, 16},
		{"live, in fragments", true, true, keys},
		{"from history", false, false, 16},
		{"from history, in fragments", false, true, keys},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s := newShard(t, watch.Config{})
			for i := range keys {
				s.put(fmt.Sprintf("k%02d", i), strings.Repeat("v", valueBytes))
			}

			c := newClient(t, s, watch.StreamConfig{})
			spec := prefixSpec("")
			spec.From, spec.PrevKV, spec.Fragment = s.state.Revision+1, true, test.fragment
			if test.live {
				c.create(spec)
			}

			s.delete("k")
			deleted := s.state.Revision
			s.put("k00", "after")
			if !test.live {
				c.create(spec)
			}

			events, previous := 0, 0
			for last := deleted; last <= deleted; {
				answers, err := c.Next(t.Context(), nil)
				require.NoError(t, err)
				for _, a := range answers {
					require.False(t, a.Canceled, "%v", a.Err)

					for _, e := range a.Events {
						if last = e.Revision; last > deleted {
							require.Nil(t, e.PrevKV())
							continue
						}
						require.Equal(t, fmt.Sprintf("k%02d", events), string(e.Key))
						if events++; e.PrevKV() != nil {
							require.Len(t, e.PrevKV().GetValue(), valueBytes)

							previous++
						}
					}
				}
			}
			require.Equal(t, keys, events)
			require.Equal(t, test.want, previous)
		})
	}
}

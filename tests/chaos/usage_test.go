package chaos

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

// TestReportedUsageMatchesActualUsage counts the requests that it sends to three nodes, and compares the counts with the usage that the
// cluster reports. Only the usage that a killed node had not flushed yet may be missing.
func TestReportedUsageMatchesActualUsage(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		clients := nodeClients(c)
		var counted flotillav1.Usage
		// use repeatedly puts and gets 2,000 bytes through a node. Failed calls may or may not be counted.
		use := func(node, times int) (unsure uint64) {
			value := make([]byte, 1992)
			for i := range times {
				key := fmt.Appendf(nil, "usage/%02d", i%100)
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				_, err := clients[node].Put(ctx, &flotillav1.PutRequest{Key: key, Value: value})
				if err == nil {
					_, err = clients[node].Get(ctx, &flotillav1.GetRequest{Key: key})
				}
				cancel()
				if err != nil {
					unsure++
					continue
				}
				counted.Requests += 2
				counted.WriteUnits += 2
				counted.ReadUnits++
				counted.BytesIn += 2008
				counted.BytesOut += 2000
			}
			return unsure
		}
		// told polls a node until the reported usage reaches the lower bound (least). Other nodes flush their usage every ten seconds, or
		// later if they are busy. The request count must never exceed the upper bound (most).
		told := func(node int, least *flotillav1.Usage, most uint64) *flotillav1.Usage {
			tenant := tenantsAt(c, node, c.Info.APIKey)
			for deadline := time.Now().Add(time.Minute); ; <-time.After(50 * time.Millisecond) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				usage, err := tenant.GetUsage(ctx, &flotillav1.GetUsageRequest{})
				cancel()
				require.LessOrEqual(t, usage.GetTotal().GetRequests(), most, "more than was used")
				if err == nil && asMuch(usage.GetTotal(), least) {
					return usage.GetTotal()
				}
				require.True(t, time.Now().Before(deadline), "%v, %v instead of %v", err, usage, least)
			}
		}
		requests := func(n uint64) *flotillav1.Usage { return &flotillav1.Usage{Requests: n} }
		const times = 100
		unsure := uint64(0)
		for node := range clients {
			unsure += use(node, times)
		}
		most := func() uint64 { return counted.GetRequests() + 2*unsure }
		// counts checks that the reported usage (told) is at least the actual usage (used). It may be higher by a given amount (each) per
		// failed call, because a failed call may still have been counted.
		counts := func(used, told, each uint64, what string) {
			require.GreaterOrEqual(t, told, used, what)
			require.LessOrEqual(t, told, used+unsure*each, what)
		}
		<-time.After(time.Second) // a usage query triggers a flush only if the previous flush is at least a second old
		require.GreaterOrEqual(t, told(0, requests(0), most()).GetRequests(), uint64(2*times)-2*min(unsure, times), "the queried node must report its own usage immediately")
		before := told(0, &counted, most())
		counts(counted.GetRequests(), before.GetRequests(), 2, "requests, each once")
		counts(counted.GetReadUnits(), before.GetReadUnits(), 1, "read units")
		counts(counted.GetWriteUnits(), before.GetWriteUnits(), 2, "write units")
		counts(counted.GetBytesIn(), before.GetBytesIn(), 2008, "bytes in")
		counts(counted.GetBytesOut(), before.GetBytesOut(), 2000, "bytes out")
		require.Positive(t, before.GetStoredByteSeconds())

		// A killed node loses only the usage that it counted after its last flush.
		used := counted.GetRequests()
		unsure += use(1, times)
		lost := counted.GetRequests() - used
		c.Nodes[1].Kill(t)
		// The usage that was lost in the kill is now final, and the other nodes have served no requests since then.
		kept := told(0, requests(counted.GetRequests()-lost), most()).GetRequests()
		sure := counted.GetRequests()
		unsure += use(0, times) + use(2, times)
		c.Nodes[1].Start(t)
		unsure += use(1, times)
		sure = counted.GetRequests() - sure
		for _, node := range []int{1, 2} { // a queried node flushes its usage immediately
			told(node, requests(0), most())
		}
		after := told(0, requests(kept+sure), most())
		t.Logf("%d requests counted by the client, %d reported, %d attempts with an unknown outcome", counted.GetRequests(), after.GetRequests(), unsure)

		// A graceful shutdown loses no usage.
		used = counted.GetRequests()
		unsure += use(2, times)
		used = counted.GetRequests() - used
		c.Nodes[2].Stop(t)
		stopped := told(0, requests(0), most()).GetRequests()
		require.GreaterOrEqual(t, stopped, after.GetRequests()+used)
		require.LessOrEqual(t, stopped, kept+sure+2*unsure+used)
	})
}

// asMuch reports whether the usage has reached the given minimum in every counter that a client can track.
func asMuch(used, least *flotillav1.Usage) bool {
	return used.GetRequests() >= least.GetRequests() &&
		used.GetReadUnits() >= least.GetReadUnits() && used.GetWriteUnits() >= least.GetWriteUnits() &&
		used.GetBytesIn() >= least.GetBytesIn() && used.GetBytesOut() >= least.GetBytesOut()
}

package chaos

import (
	"fmt"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

// A put that keeps the key's existing value counts toward the byte rate as if it had sent that value, whichever node leads the
// shard.
func TestPutWithIgnoreValueCountsTheStoredValueTowardTheByteRateLimit(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		const size, rate = 200_000, 100_000
		_, err := clusterKVs(t, c, 1)[0].Put(t.Context(), "large", make([]byte, size), nil)
		require.NoError(t, err)
		setLimits(t, c, "requests_per_second=1000", fmt.Sprint("bytes_per_second=", rate), fmt.Sprint("bytes_burst=", size))
		waitLimited(t, c, 1000)
		for _, client := range nodeClients(c) {
			accepted, began := 0, time.Now()
			for range 100 {
				<-time.After(100 * time.Millisecond)
				if _, err := client.Put(t.Context(), &flotillav1.PutRequest{Key: []byte("large"), IgnoreValue: true}); err == nil {
					accepted++
				} else {
					require.Equal(t, connect.CodeResourceExhausted, connect.CodeOf(err), err)
				}
			}
			require.InDelta(t, time.Since(began).Seconds()*rate/size, accepted, 4)
			_, err = client.Put(t.Context(), &flotillav1.PutRequest{Key: []byte("small")})
			require.NoError(t, err)
		}
	})
}

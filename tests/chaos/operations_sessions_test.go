package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

const sessionTTL = 3 * time.Second

// startSessions creates and extends keys with a TTL, and checks that none expires early. The returned function stops the load,
// and checks that all keys then expire.
func (c *faultyCluster) startSessions(seed uint64) (finish func()) {
	client, err := flotilla.New(flotilla.Config{URL: c.APIURLs(0)[0], APIKey: c.Info.APIKey, DialContext: process.Dial})
	require.NoError(c.t, err)
	kv, done, extended := client.Namespace("queues").KV, make(chan struct{}), 0
	ctx, cancel := context.WithCancel(c.t.Context())
	c.t.Cleanup(func() {
		cancel()
		<-done
		client.Close()
	})
	go func() {
		defer close(done)
		random, deadlines := rand.New(rand.NewPCG(seed, 2)), map[string]time.Time{}
		for ; ctx.Err() == nil; <-time.After(100 * time.Millisecond) {
			key, began := fmt.Sprint("sessions/", random.IntN(20)), time.Now()
			_, err := kv.ExtendTTL(ctx, key, nil)
			if err == nil {
				extended++
			} else if errors.Is(err, flotilla.ErrKeyNotFound) {
				if early := time.Until(deadlines[key]); early > 0 {
					c.t.Errorf("violated: the key %s expired %v early", key, early)
				}
				_, err = kv.Put(ctx, key, nil, &flotilla.PutOptions{TTL: sessionTTL})
			}
			if err == nil {
				deadlines[key] = began.Add(sessionTTL)
			}
		}
	}()
	return func() {
		cancel()
		<-done
		require.Positive(c.t, extended)
		require.True(c.t, poll(healMax, func() bool {
			count, err := kv.Count(c.t.Context(), flotilla.Prefix("sessions/"), nil)
			return err == nil && count == 0
		}), "violated: keys with a TTL do not expire")
	}
}

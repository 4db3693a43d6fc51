package e2e

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestLeadershipMovesToTheNodeThatReceivesTheWrites(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const shard = 2 // hosts the first namespace
		c := process.NewCluster(t, 3, "--data-shards", "2")
		c.WaitReplicated(t, 0, 3, time.Minute)
		balanced := func() bool {
			leaders := map[int]bool{c.Leader(1): true, c.Leader(shard): true, c.Leader(shard + 1): true}
			return leaders[0] && leaders[1] && leaders[2]
		}
		require.Eventually(t, balanced, time.Minute, time.Second)
		origin := c.Leader(shard + 1)
		kv := pb.NewKVClient(dialEtcd(t, c.EtcdEndpoints()[origin]))
		ctx := withToken(t.Context(), "token", c.Info.APIKey)
		var err error
		require.Eventually(t, func() bool {
			// A node must receive 20 calls per second. The rate of sequential calls would depend on their latency.
			errs := make([]error, 100)
			var puts sync.WaitGroup
			for i := range errs {
				puts.Go(func() { _, errs[i] = kv.Put(ctx, &pb.PutRequest{Key: []byte("k")}) })
			}
			puts.Wait()
			err = errors.Join(errs...)
			return err != nil || c.Leader(shard) == origin && balanced()
		}, time.Minute, 500*time.Millisecond)
		require.NoError(t, err)
	})
}

package clients

import (
	"context"
	"fmt"
	"os"

	"github.com/redis/go-redis/v9"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// redisConnections has room for a blocking read of each consumer, and a call of each producer.
const redisConnections = 128 + harness.BatchesInFlight

// servers holds the servers that one client's cases run on. -sync-delay applies to all of them.
type servers struct {
	flotilla, etcd, redis *harness.Side
	info                  harness.DevInfo
	sqsAddress            string
	sdk                   *flotilla.Client
	redisClient           *redis.Client
}

// start starts the servers. Call stop even if it fails.
func (s *servers) start(ctx context.Context, b *harness.Bench) (err error) {
	if s.sqsAddress, err = harness.FreeAddress(); err != nil {
		return err
	}
	if s.flotilla, s.sdk, s.info, err = b.RunFlotilla(ctx, "clients-flotilla", "--listen-sqs", s.sqsAddress); err != nil {
		return err
	}
	if s.etcd, err = b.MakeOther("clients-etcd"); err != nil {
		return err
	}
	if _, err := s.etcd.Server.Start(ctx); err != nil {
		return err
	}
	if s.redis, s.redisClient, err = b.StartRedis(ctx, redisConnections); err != nil {
		return fmt.Errorf("start redis-server: %w", err)
	}
	return nil
}

func (s *servers) etcdURL() string { return "http://" + s.etcd.EtcdAddress }

// env returns the environment of a driver or command.
func (s *servers) env() []string {
	return append(os.Environ(),
		"FLOTILLA_API_URL="+s.info.APIURL, "FLOTILLA_API_KEY="+s.info.APIKey, "XDG_CONFIG_HOME="+s.flotilla.Dir,
		"ETCD_URL="+s.etcdURL(), "REDIS_URL=redis://"+s.redisClient.Options().Addr, "BUCKET_LUA="+harness.BucketLua)
}

func (s *servers) stop() {
	if s.sdk != nil {
		_ = s.sdk.Close() // the errors are irrelevant, because the servers stop too
	}
	if s.redisClient != nil {
		_ = s.redisClient.Close()
	}
	for _, side := range []*harness.Side{s.redis, s.etcd, s.flotilla} {
		if side != nil {
			side.Discard()
		}
	}
}

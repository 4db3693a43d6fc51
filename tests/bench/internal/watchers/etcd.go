package watchers

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// etcdLeaseSeconds is the default TTL of a registration in Flotilla.
const etcdLeaseSeconds = 15

const servicePrefix = "/services/" + serviceName + "/"

type etcdSystem struct {
	fleet *fleet
	hosts []*clientv3.Client
}

func newEtcd(f *fleet) (system, error) {
	s := &etcdSystem{fleet: f}
	for range hostCount {
		client, err := s.connect()
		if err != nil {
			return nil, err
		}
		s.hosts = append(s.hosts, client)
	}
	return s, nil
}

func (s *etcdSystem) connect(options ...grpc.DialOption) (*clientv3.Client, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{"http://" + s.fleet.side.EtcdAddress}, DialOptions: options, Logger: zap.NewNop()})
	if err == nil {
		s.fleet.atEnd(client.Close)
	}
	return client, err
}

func (s *etcdSystem) register(ctx context.Context, number int) (func(context.Context) error, error) {
	client := s.hosts[number%hostCount]
	lease, err := client.Grant(ctx, etcdLeaseSeconds)
	if err != nil {
		return nil, err
	}
	i := instance(number)
	value, err := json.Marshal(map[string]any{"address": i.Address, "port": i.Port, "zone": i.Zone, "version": i.Version, "metadata": i.Metadata})
	if err != nil {
		return nil, err
	}
	if _, err := client.Put(ctx, servicePrefix+strconv.Itoa(number), string(value), clientv3.WithLease(lease.ID)); err != nil {
		return nil, err
	}
	_, err = client.KeepAlive(ctx, lease.ID) // the client drops the responses that nobody reads
	return func(ctx context.Context) error {
		// The client stops renewing during a long outage. The lease then expires, which also removes the instance.
		if _, err := client.Revoke(ctx, lease.ID); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return err
		}
		return nil
	}, err
}

// follow reads keys with a new client, and then watches them from that revision.
func (s *etcdSystem) follow(ctx context.Context, key string, read func(*clientv3.GetResponse), changed func(*clientv3.Event)) error {
	client, err := s.connect(grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		return s.fleet.dial(ctx, "tcp", address)
	}))
	if err != nil {
		return err
	}
	got, err := client.Get(ctx, key, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	responses := client.Watch(ctx, key, clientv3.WithPrefix(), clientv3.WithRev(got.Header.Revision+1))
	read(got)
	for response := range responses {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			changed(event)
		}
	}
	return errors.New("the watch has ended")
}

func (s *etcdSystem) watchService(ctx context.Context, ready func(), removed func(int)) error {
	return s.follow(ctx, servicePrefix, func(*clientv3.GetResponse) { ready() }, func(event *clientv3.Event) {
		number, err := strconv.Atoi(strings.TrimPrefix(string(event.Kv.Key), servicePrefix))
		if err == nil && number < replaced && event.Type == clientv3.EventTypeDelete {
			removed(number)
		}
	})
}

func (s *etcdSystem) publish(ctx context.Context, body []byte) error {
	_, err := s.hosts[0].Put(ctx, documentName, string(body))
	return err
}

func (s *etcdSystem) watchDocument(ctx context.Context, received func([]byte)) error {
	return s.follow(ctx, documentName, func(got *clientv3.GetResponse) { received(got.Kvs[0].Value) }, func(event *clientv3.Event) { received(event.Kv.Value) })
}

// rejections returns 0, because etcd has no rate limits.
func (*etcdSystem) rejections(context.Context) (uint64, error) { return 0, nil }

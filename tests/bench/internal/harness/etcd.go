package harness

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	// etcdQuotaBytes raises etcd's storage quota, because a long run would exceed the default of 2 GiB.
	etcdQuotaBytes = 8 << 30
	// kubernetesQuotaBytes is etcd's storage quota for -kubernetes. The largest simulated clusters need more than etcd's recommended
	// maximum.
	kubernetesQuotaBytes = 32 << 30
)

// newEtcdSide describes an etcd cluster of one or three members with default settings, except for the addresses and the quota.
func newEtcdSide(o *Options, path, dir string) (*Side, error) {
	addresses, err := FreeAddresses(2 * o.Nodes)
	if err != nil {
		return nil, err
	}
	peers := addresses[o.Nodes:]
	return NewEtcdSideAt(o, path, dir, addresses[:o.Nodes], peers, peers), nil
}

// NewEtcdSideAt describes an etcd whose members listen on the peer addresses, and reach each other at the advertised addresses.
func NewEtcdSideAt(o *Options, path, dir string, clients, peers, advertised []string) *Side {
	var cluster []string
	for i, peer := range advertised {
		cluster = append(cluster, fmt.Sprintf("m%d=http://%s", i, peer))
	}
	quota := etcdQuotaBytes
	if o.Kubernetes > 0 {
		quota = kubernetesQuotaBytes
	}
	var members []*Server
	for i := range clients {
		own := filepath.Join(dir, strconv.Itoa(i))
		members = append(members, &Server{
			Name: "etcd", Dir: own, Path: path, env: serverEnv(o),
			Args: []string{
				"--name", fmt.Sprintf("m%d", i), "--data-dir", filepath.Join(own, "data"),
				"--listen-client-urls", "http://" + clients[i], "--advertise-client-urls", "http://" + clients[i],
				"--listen-peer-urls", "http://" + peers[i], "--initial-advertise-peer-urls", "http://" + advertised[i],
				"--initial-cluster", strings.Join(cluster, ","),
				"--quota-backend-bytes", strconv.Itoa(quota),
				// -profile needs pprof, which has no overhead until a profile is requested.
				"--enable-pprof",
			},
		})
	}
	s := members[0]
	s.Others = members[1:]
	s.Probe = func(ctx context.Context) error { return probeEtcd(ctx, clients[0]) }
	var etcd *Side
	etcd = &Side{
		Name: s.Name, Server: s,
		connect:     func() (Target, error) { return ConnectEtcd(o.endpoints(clients, etcd.leader)...) },
		findLeader:  func(ctx context.Context) (int, error) { return EtcdLeader(ctx, clients) },
		EtcdAddress: clients[0],
		ProfileURL:  func() (string, error) { return "http://" + clients[0] + "/debug/pprof/profile", nil },
	}
	return etcd
}

// ConnectEtcd connects to the etcd API without credentials.
func ConnectEtcd(addresses ...string) (*EtcdTarget, error) {
	return ConnectEtcdAs("", "", addresses...)
}

// ConnectEtcdAs connects to etcd, and authenticates unless user is empty.
func ConnectEtcdAs(user, password string, addresses ...string) (*EtcdTarget, error) {
	var endpoints []string
	for _, address := range addresses {
		endpoints = append(endpoints, "http://"+address)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, Username: user, Password: password,
		// The client would log a warning for every call cancelled at the end of the run. Real errors are returned, and stop the run.
		Logger: zap.NewNop(),
	})
	if err != nil {
		return nil, err
	}
	return &EtcdTarget{Client: client}, nil
}

// probeEtcd succeeds once the etcd health check passes, which includes a linearizable read. It avoids the etcd client, whose
// reconnect backoff is long.
func probeEtcd(ctx context.Context, address string) error {
	return Fetch(ctx, "http://"+address+"/health", func(*http.Response) error { return nil })
}

// EtcdTarget implements Target with the etcd client, clientv3.
type EtcdTarget struct{ Client *clientv3.Client }

// Put implements Target.
func (t *EtcdTarget) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	put, err := t.Client.Put(ctx, key, string(value))
	if err != nil {
		return 0, err
	}
	return uint64(put.Header.Revision), nil
}

// Get implements Target.
func (t *EtcdTarget) Get(ctx context.Context, key string, serializable bool) (Found, error) {
	var opts []clientv3.OpOption
	if serializable {
		opts = append(opts, clientv3.WithSerializable())
	}
	got, err := t.Client.Get(ctx, key, opts...)
	if err != nil {
		return Found{}, err
	}
	if len(got.Kvs) != 1 {
		return Found{}, fmt.Errorf("key %s does not exist", key)
	}
	return Found{Revision: uint64(got.Kvs[0].ModRevision), Bytes: len(got.Kvs[0].Value)}, nil
}

// Range implements Target.
func (t *EtcdTarget) Range(ctx context.Context, start, end string) (int, error) {
	got, err := t.Client.Get(ctx, start, clientv3.WithRange(end))
	if err != nil {
		return 0, err
	}
	return len(got.Kvs), nil
}

// Swap implements Target.
func (t *EtcdTarget) Swap(ctx context.Context, key string, value []byte, known uint64) (uint64, error) {
	result, err := t.Client.Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", int64(known))).
		Then(clientv3.OpPut(key, string(value))).
		Commit()
	if err != nil {
		return 0, err
	}
	if !result.Succeeded {
		return 0, fmt.Errorf("key %s is not at revision %d", key, known)
	}
	return uint64(result.Header.Revision), nil
}

// Fill writes all keys in one transaction. etcd allows up to 128 operations.
func (t *EtcdTarget) Fill(ctx context.Context, pairs []Pair) error {
	ops := make([]clientv3.Op, len(pairs))
	for i, p := range pairs {
		ops[i] = clientv3.OpPut(p.key, string(p.value))
	}
	_, err := t.Client.Txn(ctx).Then(ops...).Commit()
	return err
}

// Watch implements Target.
func (t *EtcdTarget) Watch(ctx context.Context, key string, from uint64, changed func(revision uint64)) error {
	for response := range t.Client.Watch(ctx, key, clientv3.WithRev(int64(from))) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			changed(uint64(event.Kv.ModRevision))
		}
	}
	return ctx.Err()
}

// Close implements Target.
func (t *EtcdTarget) Close() error { return t.Client.Close() }

package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// The values of -endpoint.
const (
	EndpointAll      = "all"
	EndpointLeader   = "leader"
	EndpointFollower = "follower"
)

// ErrNoLeader means that no leader has been elected yet.
var ErrNoLeader = errors.New("no member is the leader")

// endpoints returns the addresses that -endpoint selects.
func (o *Options) endpoints(all []string, leader int) []string {
	switch o.Endpoint {
	case EndpointLeader:
		return []string{all[leader]}
	case EndpointFollower:
		return []string{all[(leader+1)%len(all)]}
	default:
		return all
	}
}

// EtcdLeader returns the index of an etcd cluster's leader.
func EtcdLeader(ctx context.Context, addresses []string) (int, error) {
	etcd, err := ConnectEtcd(addresses...)
	if err != nil {
		return 0, err
	}
	defer func() { _ = etcd.Close() }()
	for i, address := range addresses {
		if status, err := etcd.Client.Status(ctx, address); err != nil || status.Leader == status.Header.GetMemberId() {
			return i, err
		}
	}
	return 0, ErrNoLeader
}

// ShardsOf returns the shards that a node leads, and its number of replicas.
func ShardsOf(ctx context.Context, node *Server) (led []uint64, replicas int, err error) {
	var status struct {
		NodeID string `json:"node_id"`
		Shards []struct {
			Shard      uint64 `json:"shard"`
			LeaderNode string `json:"leader_node"`
		} `json:"shards"`
	}
	err = Fetch(ctx, URLOf(node, "--listen-ops")+"/status", func(response *http.Response) error {
		return json.NewDecoder(response.Body).Decode(&status)
	})
	for _, s := range status.Shards {
		if s.LeaderNode == status.NodeID {
			led = append(led, s.Shard)
		}
	}
	return led, len(status.Shards), err
}

// LoadedLeader returns the index of the node that leads LoadedShard.
func LoadedLeader(ctx context.Context, nodes []*Server) (int, error) {
	for i, node := range nodes {
		if led, _, err := ShardsOf(ctx, node); err != nil || slices.Contains(led, LoadedShard) {
			return i, err
		}
	}
	return 0, ErrNoLeader
}

// AwaitBalance waits until replicas and leaders are spread evenly and have stopped moving. It returns how many shards each
// node leads. In a new cluster, the first node leads all shards for 20 seconds.
func AwaitBalance(ctx context.Context, cluster *Server) ([]int, error) {
	const stableFor = 2 * time.Second
	spreadMax := max(2, len(cluster.Members())/2) // a node can lead only the shards that it hosts
	var before []int
	for began := time.Now(); ; {
		var leaders, replicas []int
		for _, node := range cluster.Members() {
			led, hosted, err := ShardsOf(ctx, node)
			if err != nil {
				return nil, err
			}
			leaders, replicas = append(leaders, len(led)), append(replicas, hosted)
		}
		now := slices.Concat(leaders, replicas)
		if slices.Equal(now, before) && max(slices.Max(leaders)-slices.Min(leaders), slices.Max(replicas)-slices.Min(replicas)) <= spreadMax {
			return leaders, nil
		}
		if time.Since(began) > 3*time.Minute {
			return nil, fmt.Errorf("the cluster is still unbalanced: its nodes have %v leaders and %v replicas", leaders, replicas)
		}
		if err := Wait(ctx, stableFor); err != nil {
			return nil, err
		}
		before = now
	}
}

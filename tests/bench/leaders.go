package main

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
	endpointAll      = "all"
	endpointLeader   = "leader"
	endpointFollower = "follower"
)

var errNoLeader = errors.New("no member is the leader")

// endpoints returns the addresses that -endpoint selects.
func (o *options) endpoints(all []string, leader int) []string {
	switch o.endpoint {
	case endpointLeader:
		return []string{all[leader]}
	case endpointFollower:
		return []string{all[(leader+1)%len(all)]}
	default:
		return all
	}
}

// etcdLeader returns the index of an etcd cluster's leader.
func etcdLeader(ctx context.Context, addresses []string) (int, error) {
	etcd, err := connectEtcd(addresses...)
	if err != nil {
		return 0, err
	}
	defer func() { _ = etcd.Close() }()
	for i, address := range addresses {
		if status, err := etcd.client.Status(ctx, address); err != nil || status.Leader == status.Header.GetMemberId() {
			return i, err
		}
	}
	return 0, errNoLeader
}

// shardsOf returns the shards that a node leads, and its number of replicas.
func shardsOf(ctx context.Context, node *server) (led []uint64, replicas int, err error) {
	var status struct {
		NodeID string `json:"node_id"`
		Shards []struct {
			Shard      uint64 `json:"shard"`
			LeaderNode string `json:"leader_node"`
		} `json:"shards"`
	}
	err = fetch(ctx, urlOf(node, "--listen-ops")+"/status", func(response *http.Response) error {
		return json.NewDecoder(response.Body).Decode(&status)
	})
	for _, s := range status.Shards {
		if s.LeaderNode == status.NodeID {
			led = append(led, s.Shard)
		}
	}
	return led, len(status.Shards), err
}

// loadedLeader returns the index of the node that leads loadedShard.
func loadedLeader(ctx context.Context, nodes []*server) (int, error) {
	for i, node := range nodes {
		if led, _, err := shardsOf(ctx, node); err != nil || slices.Contains(led, loadedShard) {
			return i, err
		}
	}
	return 0, errNoLeader
}

// awaitBalance waits until replicas and leaders are spread evenly and have stopped moving. It returns how many shards each
// node leads. In a new cluster, the first node leads all shards for 20 seconds.
func awaitBalance(ctx context.Context, cluster *server) ([]int, error) {
	const stableFor = 2 * time.Second
	spreadMax := max(2, len(cluster.members())/2) // a node can lead only the shards that it hosts
	var before []int
	for began := time.Now(); ; {
		var leaders, replicas []int
		for _, node := range cluster.members() {
			led, hosted, err := shardsOf(ctx, node)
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
		if err := wait(ctx, stableFor); err != nil {
			return nil, err
		}
		before = now
	}
}

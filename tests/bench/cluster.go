package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// newFlotillaCluster describes a cluster of `flotilla serve` with its default
// settings, all but the addresses.
func newFlotillaCluster(o *options, path, dir string) (*side, error) {
	addresses, err := freeAddresses(addressesPerNode * o.nodes)
	if err != nil {
		return nil, err
	}
	return newFlotillaClusterAt(o, path, dir, addresses), nil
}

const (
	addressesPerNode = 5
	replication      = 3
)

func newFlotillaClusterAt(o *options, path, dir string, addresses []string) *side {
	var members []*server
	var apis, etcds, operators []string
	for i := range o.nodes {
		own := filepath.Join(dir, strconv.Itoa(i))
		a := addresses[addressesPerNode*i:]
		args := []string{
			"serve", "--node-name", fmt.Sprintf("n%d", i), "--data-dir", filepath.Join(own, "data"), "--log-level", "warn",
			"--listen-api", a[0], "--listen-etcd", a[1], "--listen-ops", a[2], "--listen-peer", a[3], "--listen-raft", a[4],
		}
		if i == 0 {
			args = append(args, "--bootstrap", "--tenant", "bench")
		} else {
			args = append(args, "--join", addresses[3])
		}
		members = append(members, &server{name: "flotilla", dir: own, path: path, args: args, env: serverEnv(o)})
		apis, etcds, operators = append(apis, "http://"+a[0]), append(etcds, a[1]), append(operators, "http://"+a[2])
	}
	s := members[0]
	s.others = members[1:]
	info := func() (devInfo, error) { return readTenantInfo(s) }
	s.probe = func(ctx context.Context) error {
		if err := probeFlotilla(ctx, info); err != nil {
			return err
		}
		return probeReplicated(ctx, operators[0], min(o.nodes, replication))
	}
	var opened atomic.Int64
	var cluster *side
	cluster = &side{
		name: s.name, server: s, etcdAddress: etcds[0],
		connect: func() (target, error) {
			info, err := info()
			if err != nil {
				return nil, err
			}
			if o.api == apiEtcd {
				return connectEtcdAs(keyID(info.APIKey), info.APIKey, o.endpoints(etcds, cluster.leader)...)
			}
			// Each client begins at the next node.
			first := int(opened.Add(1)-1) % len(apis)
			urls := append(append([]string(nil), apis[first:]...), apis[:first]...)
			client, err := flotilla.New(flotilla.Config{URLs: urls, APIKey: info.APIKey})
			if err != nil {
				return nil, err
			}
			return newFlotillaTarget(client, info.Namespace), nil
		},
		findLeader: func(ctx context.Context) (int, error) {
			if _, err := awaitBalance(ctx, s); err != nil {
				return 0, err
			}
			return loadedLeader(ctx, members)
		},
		profileURL: func() (string, error) {
			leader, err := loadedLeader(context.Background(), members)
			return operators[leader] + "/debug/pprof/profile", err
		},
	}
	return cluster
}

// probeReplicated succeeds once every shard has so many voters.
func probeReplicated(ctx context.Context, ops string, voters int) error {
	return fetch(ctx, ops+"/status", func(response *http.Response) error {
		var status struct {
			Placements []struct {
				Shard    uint64 `json:"shard"`
				Replicas []struct {
					State string `json:"state"`
				} `json:"replicas"`
			} `json:"placements"`
		}
		if err := json.NewDecoder(response.Body).Decode(&status); err != nil {
			return err
		}
		for _, placed := range status.Placements {
			have := 0
			for _, r := range placed.Replicas {
				if r.State == "voter" {
					have++
				}
			}
			if have != voters && len(placed.Replicas) > 0 { // a removed shard has no replicas
				return fmt.Errorf("shard %d has %d of %d voters", placed.Shard, have, voters)
			}
		}
		return nil
	})
}

// loadedShard is the shard of the tenant's namespace: the first data shard.
const loadedShard = 2

// makeCluster describes a cluster whose size does not depend on -nodes.
func (b *bench) makeCluster(name, path string, nodes int) (*side, error) {
	return b.makeSide(name, path, func(o *options, path, dir string) (*side, error) {
		sized := *o
		sized.nodes = nodes
		return newFlotillaCluster(&sized, path, dir)
	})
}

// readTenantInfo returns the credentials of a cluster's initial tenant.
func readTenantInfo(cluster *server) (info devInfo, err error) {
	data, err := os.ReadFile(filepath.Join(cluster.dir, "data", "tenant-bench.json"))
	if err == nil {
		err = json.Unmarshal(data, &info)
	}
	return info, err
}

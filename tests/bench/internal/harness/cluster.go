package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewFlotillaCluster describes a `flotilla serve` cluster with default settings, except for the addresses.
func NewFlotillaCluster(o *Options, path, dir string) (*Side, error) {
	addresses, err := FreeAddresses(AddressesPerNode * o.Nodes)
	if err != nil {
		return nil, err
	}
	return NewFlotillaClusterAt(o, path, dir, addresses), nil
}

// The layout of a cluster.
const (
	AddressesPerNode = 5
	Replication      = 3
)

// NewFlotillaClusterAt describes a cluster that listens on the given addresses, AddressesPerNode for each node.
func NewFlotillaClusterAt(o *Options, path, dir string, addresses []string) *Side {
	var members []*Server
	var apis, etcds, operators []string
	for i := range o.Nodes {
		own := filepath.Join(dir, strconv.Itoa(i))
		a := addresses[AddressesPerNode*i:]
		args := []string{
			"serve", "--node-name", fmt.Sprintf("n%d", i), "--data-dir", filepath.Join(own, "data"), "--log-level", "warn",
			"--listen-api", a[0], "--listen-etcd", a[1], "--listen-ops", a[2], "--listen-peer", a[3], "--listen-raft", a[4],
		}
		if i == 0 {
			args = append(args, "--bootstrap", "--tenant", "bench")
		} else {
			args = append(args, "--join", addresses[3])
		}
		env := append(serverEnv(o), "XDG_CONFIG_HOME="+dir) // keeps the join secret out of the user's home
		members = append(members, &Server{Name: "flotilla", Dir: own, Path: path, Args: args, env: env})
		apis, etcds, operators = append(apis, "http://"+a[0]), append(etcds, a[1]), append(operators, "http://"+a[2])
	}
	s := members[0]
	s.Others = members[1:]
	info := func() (DevInfo, error) { return ReadTenantInfo(s) }
	s.Probe = func(ctx context.Context) error {
		if err := ProbeFlotilla(ctx, info); err != nil {
			return err
		}
		return ProbeReplicated(ctx, operators[0], min(o.Nodes, Replication))
	}
	var opened atomic.Int64
	var cluster *Side
	cluster = &Side{
		Name: s.Name, Server: s, EtcdAddress: etcds[0],
		connect: func() (Target, error) {
			info, err := info()
			if err != nil {
				return nil, err
			}
			if o.API == APIEtcd {
				return ConnectEtcdAs(KeyID(info.APIKey), info.APIKey, o.endpoints(etcds, cluster.leader)...)
			}
			// Clients are assigned their first node round-robin.
			first := int(opened.Add(1)-1) % len(apis)
			urls := append(append([]string(nil), apis[first:]...), apis[:first]...)
			client, err := flotilla.New(flotilla.Config{URLs: urls, APIKey: info.APIKey, KeepURLOrder: true})
			if err != nil {
				return nil, err
			}
			return NewFlotillaTarget(client, info.Namespace), nil
		},
		findLeader: func(ctx context.Context) (int, error) {
			if _, err := AwaitBalance(ctx, s); err != nil {
				return 0, err
			}
			return LoadedLeader(ctx, members)
		},
		ProfileURL: func() (string, error) {
			leader, err := LoadedLeader(context.Background(), members)
			return operators[leader] + "/debug/pprof/profile", err
		},
	}
	return cluster
}

// ProbeReplicated succeeds once every shard has the given number of voters.
func ProbeReplicated(ctx context.Context, ops string, voters int) error {
	return Fetch(ctx, ops+"/status", func(response *http.Response) error {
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

// LoadedShard is the shard that receives the benchmark's load. It is the first data shard, which holds the tenant's namespace.
const LoadedShard = 2

// MakeCluster prepares a cluster with the given number of nodes, regardless of -nodes. It does not start the nodes.
func (b *Bench) MakeCluster(name, path string, nodes int) (*Side, error) {
	return b.MakeSide(name, path, func(o *Options, path, dir string) (*Side, error) {
		sized := *o
		sized.Nodes = nodes
		return NewFlotillaCluster(&sized, path, dir)
	})
}

// ReadTenantInfo returns the credentials of a cluster's initial tenant.
func ReadTenantInfo(cluster *Server) (info DevInfo, err error) {
	data, err := os.ReadFile(filepath.Join(cluster.Dir, "data", "tenant-bench.json"))
	if err == nil {
		err = json.Unmarshal(data, &info)
	}
	return info, err
}

// URLOf returns the URL for the address in one of a node's flags.
func URLOf(node *Server, flag string) string {
	return "http://" + node.Args[slices.Index(node.Args, flag)+1]
}

package process

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
)

// clusterTenant is the name of a test cluster's initial tenant.
const clusterTenant = "test"

// A Cluster is a set of test nodes, each in its own process. The first node bootstraps the cluster and creates a tenant.
type Cluster struct {
	// Home is the environment in which the nodes run.
	Home *Home
	// Nodes are the nodes, in the order of their names n1, n2, ...
	Nodes []*Process
	// Info has the tenant's connection details for the first node.
	Info Info

	// TLS verifies the nodes' certificates; nil if they have none.
	TLS *tls.Config

	dir   string
	cfg   ClusterConfig
	ports []nodePorts
}

// ClusterConfig configures a test cluster.
type ClusterConfig struct {
	// Nodes is the initial number of nodes.
	Nodes int
	// Flags are passed to every node. With --cert-dir, all ports use TLS.
	Flags []string
	// Network, if set, carries all traffic between nodes.
	Network *faultnet.Network
	// Faults enables fault injection through SetFaults.
	Faults bool
	// Disks gives each node a file system of its own in slow tests, so that PowerOff loses what was not synced.
	Disks bool
	// Program sets Home.Program.
	Program string
}

// NewCluster starts a cluster of the given size and waits until every node is ready. It is stopped when the test ends.
func NewCluster(t *testing.T, nodes int, flags ...string) *Cluster {
	t.Helper()
	return StartCluster(t, ClusterConfig{Nodes: nodes, Flags: flags})
}

// StartCluster starts a cluster and waits until every node is ready. It is stopped when the test ends.
func StartCluster(t *testing.T, cfg ClusterConfig) *Cluster {
	t.Helper()
	c := &Cluster{Home: NewHome(t), dir: t.TempDir(), cfg: cfg}
	c.Home.Program = cfg.Program
	if cfg.Faults {
		c.Home.tags = "faults"
	}
	if i := slices.Index(cfg.Flags, "--cert-dir"); i >= 0 {
		authority, err := os.ReadFile(filepath.Join(cfg.Flags[i+1], "ca.crt"))
		require.NoError(t, err)
		c.TLS = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13}
		require.True(t, c.TLS.RootCAs.AppendCertsFromPEM(authority))
	}
	for range cfg.Nodes {
		c.Add(t)
	}
	if cfg.Nodes > 1 {
		// From now on, the first node joins like the others, so that it does not bootstrap a new cluster if it loses its data.
		c.Nodes[0].args = c.args(0, c.PeerAddress(1))
	}
	return c
}

// Add starts one more node, and waits until it serves.
func (c *Cluster) Add(t *testing.T, flags ...string) *Process {
	t.Helper()
	p := c.node(t, flags...)
	p.Start(t)
	if len(c.Nodes) == 1 {
		c.readInfo(t)
	}
	return p
}

// Launch starts one more node without waiting for it to become ready.
func (c *Cluster) Launch(t *testing.T, flags ...string) *Process {
	t.Helper()
	p := c.node(t, flags...)
	p.Launch(t)
	return p
}

// node adds a node without starting it.
func (c *Cluster) node(t *testing.T, flags ...string) *Process {
	t.Helper()
	i := len(c.Nodes)
	c.ports = append(c.ports, c.newPorts(t, i))
	p := &Process{Home: c.Home.With(), DataDir: filepath.Join(c.dir, nodeName(i))}
	if c.cfg.Faults {
		p.Home = c.Home.With(faultsVariable + "=" + c.faultsFile(i))
	}
	if c.cfg.Disks && Slow() {
		if p.disk = newDisk(t, p.DataDir); p.disk != nil {
			p.DataDir = filepath.Join(p.DataDir, "data")
		}
	}
	c.Nodes = append(c.Nodes, p)
	if i == 0 {
		p.args = append(c.args(0, ""), "--bootstrap", "--tenant", clusterTenant)
	} else {
		p.args = c.args(i, c.PeerAddress(0))
	}
	p.args = append(p.args, flags...)
	t.Cleanup(func() { p.cleanup(t) })
	return p
}

func nodeName(i int) string { return "n" + strconv.Itoa(i+1) }

// args are the command and flags of a node.
func (c *Cluster) args(i int, join string) []string {
	args := []string{"serve", "--node-name", nodeName(i), "--data-dir", c.Nodes[i].DataDir}
	args = append(append(args, c.ports[i].flags()...), c.cfg.Flags...)
	if join != "" {
		args = append(args, "--join", join)
	}
	return args
}

// Move assigns new ports to all nodes, which must be stopped. Each node's --join flag is set to the new peer address of the next node.
func (c *Cluster) Move(t *testing.T) {
	t.Helper()
	for i := range c.ports {
		c.ports[i] = c.newPorts(t, i)
	}
	for i, p := range c.Nodes {
		p.args = c.args(i, c.PeerAddress((i+1)%len(c.ports)))
	}
}

// PeerAddress returns the advertised peer address of the node with index i.
func (c *Cluster) PeerAddress(i int) string { return c.ports[i].advertisedPeer }

// RaftAddress is like PeerAddress for the Raft port.
func (c *Cluster) RaftAddress(i int) string { return c.ports[i].advertisedRaft }

// OpsURL returns the base URL of the operator port of the node with index i.
func (c *Cluster) OpsURL(i int) string { return c.scheme() + c.ports[i].ops }

// Operate runs an operator command against the node with the given index.
func (c *Cluster) Operate(t *testing.T, node int, args ...string) Result {
	t.Helper()
	where := []string{"--ops-url", c.OpsURL(node), "--operator-token-file", filepath.Join(c.Nodes[0].DataDir, "operator.token")}
	return c.Home.Run(t, append(args, where...)...)
}

// Refused starts a node that must fail at startup, and returns its error output.
func (c *Cluster) Refused(t *testing.T, args ...string) string {
	t.Helper()
	ports := freePorts(t, "127.0.0.1")
	result := c.Home.Run(t, append(append([]string{"serve"}, ports.flags()...), args...)...)
	require.NotZero(t, result.Code)
	require.NotContains(t, result.Stdout, readyLine)
	return result.Stderr
}

// Wipe deletes a stopped node's data.
func (p *Process) Wipe(t *testing.T) {
	t.Helper()
	require.False(t, p.running(), "the node is still running")
	require.NoError(t, os.RemoveAll(p.DataDir))
}

func (c *Cluster) readInfo(t *testing.T) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(c.Nodes[0].DataDir, "tenant-"+clusterTenant+".json"))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(data, &c.Info))
}

func (c *Cluster) scheme() string {
	if c.TLS != nil {
		return "https://"
	}
	return "http://"
}

// APIURLs returns the API base URLs of all nodes, starting with the node at index first.
func (c *Cluster) APIURLs(first int) []string {
	var urls []string
	for i := range c.ports {
		urls = append(urls, c.scheme()+c.ports[(first+i)%len(c.ports)].api)
	}
	return urls
}

// EtcdEndpoints are the addresses of the etcd v3 API of all nodes.
func (c *Cluster) EtcdEndpoints() []string {
	var endpoints []string
	for _, p := range c.ports {
		endpoints = append(endpoints, c.scheme()+p.etcd)
	}
	return endpoints
}

// Client creates a client for all nodes that starts with the node at index first. It is closed when the test ends.
func (c *Cluster) Client(t *testing.T, first int) *flotilla.Client {
	t.Helper()
	client, err := flotilla.New(flotilla.Config{URLs: c.APIURLs(first), APIKey: c.Info.APIKey, KeepURLOrder: true, AttemptsMax: 1000, TLS: c.TLS, DialContext: Dial})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// ClusterStatus is the cluster section of a node's /status page.
type ClusterStatus struct {
	NodeID string `json:"node_id"`
	Nodes  []struct {
		NodeID           string   `json:"node_id"`
		Name             string   `json:"name"`
		State            string   `json:"state"`
		ClockSkewSeconds *float64 `json:"clock_skew_seconds"`
	} `json:"nodes"`
	Shards []struct {
		Shard      uint64 `json:"shard"`
		Replica    uint64 `json:"replica"`
		LeaderNode string `json:"leader_node"`
		Term       uint64 `json:"term"`
		Applied    uint64 `json:"applied_index"`
	} `json:"shards"`
	Placements []struct {
		Shard    uint64 `json:"shard"`
		Replicas []struct {
			Replica uint64 `json:"replica"`
			NodeID  string `json:"node_id"`
			State   string `json:"state"`
		} `json:"replicas"`
	} `json:"placements"`
}

// Status returns a node's view of the cluster, or nil if the node does not respond.
func (c *Cluster) Status(node int) *ClusterStatus {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: c.TLS, DisableKeepAlives: true, DialContext: Dial}}
	response, err := client.Get(c.OpsURL(node) + "/status")
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	status := &ClusterStatus{}
	if json.NewDecoder(response.Body).Decode(status) != nil {
		return nil
	}
	return status
}

// WaitReplicated waits until a node reports that every shard has the given number of voters, all on active nodes.
// The time limit restarts whenever new replicas have gained on their leaders, because the time to replay a log depends on the machine's load.
func (c *Cluster) WaitReplicated(t *testing.T, node, voters int, within time.Duration) {
	t.Helper()
	deadline, measured, lag := time.Now().Add(within), time.Now(), uint64(0)
	for {
		status := c.Status(node)
		if status != nil && status.Replicated(voters) {
			return
		}
		if time.Since(measured) > within/4 {
			before := lag
			if lag, measured = c.lagOfNewReplicas(), time.Now(); lag < before {
				deadline = measured.Add(within)
			}
		}
		require.True(t, time.Now().Before(deadline), "the cluster is not replicated, and new replicas are %d entries behind: %+v", lag, status)
		<-time.After(20 * time.Millisecond)
	}
}

// lagOfNewReplicas returns the total number of entries that the replicas that are catching up have yet to apply.
func (c *Cluster) lagOfNewReplicas() (lag uint64) {
	newest, catchingUp := map[uint64]uint64{}, map[uint64][]uint64{} // applied indexes by shard
	for node := range c.Nodes {
		status := c.Status(node)
		if status == nil {
			continue
		}
		for _, local := range status.Shards {
			newest[local.Shard] = max(newest[local.Shard], local.Applied)
			if status.replicaState(local.Shard, local.Replica) == "catching_up" {
				catchingUp[local.Shard] = append(catchingUp[local.Shard], local.Applied)
			}
		}
	}
	for shard, indexes := range catchingUp {
		for _, applied := range indexes {
			lag += newest[shard] - applied
		}
	}
	return lag
}

// LogOutputs logs what each node printed since its last start.
func (c *Cluster) LogOutputs(t *testing.T) {
	t.Helper()
	for i, p := range c.Nodes {
		t.Logf("output of %s:\n%s", nodeName(i), p.Output())
	}
}

// NodeState returns the state of the named node, or "" if the status is nil or does not list it.
func (s *ClusterStatus) NodeState(name string) string {
	if s == nil {
		return ""
	}
	for _, n := range s.Nodes {
		if n.Name == name {
			return n.State
		}
	}
	return ""
}

// ReplicasOf maps the ID of each replica of a shard to the ID of the node that hosts it.
func (s *ClusterStatus) ReplicasOf(shard uint64) map[uint64]string {
	nodes := make(map[uint64]string)
	for _, placed := range s.Placements {
		for _, r := range placed.Replicas {
			if placed.Shard == shard {
				nodes[r.Replica] = r.NodeID
			}
		}
	}
	return nodes
}

// replicaState returns the state of a replica in its shard's placement, or "" if it is not listed.
func (s *ClusterStatus) replicaState(shard, replica uint64) string {
	for _, placed := range s.Placements {
		for _, r := range placed.Replicas {
			if placed.Shard == shard && r.Replica == replica {
				return r.State
			}
		}
	}
	return ""
}

// Replicated reports whether every shard has the given number of voters, all on active nodes, and no other replicas.
func (s *ClusterStatus) Replicated(voters int) bool {
	active := map[string]bool{}
	for _, n := range s.Nodes {
		active[n.NodeID] = n.State == "active"
	}
	for _, placed := range s.Placements {
		if len(placed.Replicas) != voters {
			return false
		}
		for _, r := range placed.Replicas {
			if r.State != "voter" || !active[r.NodeID] {
				return false
			}
		}
	}
	return len(s.Placements) > 0
}

// Pause stops a node as SIGSTOP does, until Resume.
func (p *Process) Pause(t *testing.T) {
	t.Helper()
	require.NoError(t, p.job.Signal(syscall.SIGSTOP))
}

// Resume continues a paused node.
func (p *Process) Resume(t *testing.T) {
	t.Helper()
	require.NoError(t, p.job.Signal(syscall.SIGCONT))
}

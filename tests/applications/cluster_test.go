//go:build linux

package applications

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	nodes  = 3
	tenant = "acme"
	// currentBuild is the value of process.Home.Program that runs the binary built from this source tree.
	currentBuild = ""
)

var apiKeyPattern = regexp.MustCompile(`flk_\w+`)

// A cluster consists of three nodes that use TLS, and has a tenant on the standard plan.
type cluster struct {
	*process.Cluster
	certDir       string
	releasedBuild string
	releasedLevel uint32
	kv            *flotilla.KV
}

func startCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{certDir: process.Certificates(t, nodes), releasedBuild: os.Getenv("FLOTILLA_BEFORE")}
	require.NotEmpty(t, c.releasedBuild, "set FLOTILLA_BEFORE to the binary of the last release")
	c.Cluster = process.StartCluster(t, process.ClusterConfig{
		Nodes: nodes, Program: c.releasedBuild, Flags: []string{"--cert-dir", c.certDir, "--data-shards", "1"},
	})
	c.WaitReplicated(t, 0, nodes, setupTimeout)
	c.Home.Program = currentBuild // affects only CLI commands, because each node has its own Home
	c.releasedLevel = c.levels(t)[0]
	c.Info.Tenant, c.Info.APIKey = tenant, apiKeyPattern.FindString(c.operate(t, "tenant", "create", tenant, "--plan", "standard"))
	c.kv = c.Client(t, 0).Namespace("default").KV
	return c
}

// run runs a command that needs no cluster.
func (c *cluster) run(t *testing.T, args ...string) {
	t.Helper()
	result := c.Home.Run(t, args...)
	require.Zero(t, result.Code, result.Stderr)
}

// operate runs a command as the operator and returns its output.
func (c *cluster) operate(t *testing.T, args ...string) string {
	t.Helper()
	result := c.Operate(t, 0, append(args, "--ca-file", filepath.Join(c.certDir, "ca.crt"))...)
	require.Zero(t, result.Code, result.Stderr)
	return result.Stdout
}

// query runs a command as the operator and decodes its output.
func (c *cluster) query(t *testing.T, result any, args ...string) {
	t.Helper()
	output := c.operate(t, append(args, "-o", "json")...)
	require.NoError(t, json.Unmarshal([]byte(output), result), output)
}

// roll restarts the nodes with another binary, one at a time.
func (c *cluster) roll(t *testing.T, build string) {
	t.Helper()
	for i, node := range c.Nodes {
		node.Stop(t)
		node.Home.Program = build
		node.Start(t)
		c.WaitReplicated(t, i, nodes, setupTimeout)
	}
}

// levels returns the cluster's feature level, followed by the level that each node supports.
func (c *cluster) levels(t *testing.T) []uint32 {
	t.Helper()
	var status struct {
		Level uint32
		Nodes []struct{ Level uint32 }
	}
	c.query(t, &status, "upgrade", "status")
	levels := []uint32{status.Level}
	for _, node := range status.Nodes {
		levels = append(levels, node.Level)
	}
	return levels
}

func (c *cluster) awaitLevels(t *testing.T, active, supported uint32) {
	t.Helper()
	want := []uint32{active, supported, supported, supported}
	await(t, setupTimeout, "the feature levels", func() error {
		if got := c.levels(t); !slices.Equal(got, want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
	t.Logf("the cluster is at feature level %d, and all nodes support level %d", active, supported)
}

// put writes a key and returns the revision.
func (c *cluster) put(t *testing.T, key, value string) int64 {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), changeTimeout)
	defer cancel()
	result, err := c.kv.Put(ctx, key, []byte(value), nil)
	require.NoError(t, err)
	return int64(result.Revision)
}

// dial connects to the etcd port of each node, until the test ends.
func (c *cluster) dial(t *testing.T, apiKey string) (conns []*grpc.ClientConn) {
	t.Helper()
	for _, endpoint := range c.EtcdEndpoints() {
		conn, err := grpc.NewClient(strings.TrimPrefix(endpoint, "https://"),
			grpc.WithTransportCredentials(credentials.NewTLS(c.TLS)),
			grpc.WithPerRPCCredentials(token(apiKey)),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff: backoff.Config{BaseDelay: pollInterval, Multiplier: 1, MaxDelay: pollInterval}, MinConnectTimeout: 10 * time.Second,
			}))
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		conns = append(conns, conn)
	}
	return conns
}

// A token authenticates etcd calls with an API key.
type token string

func (k token) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"token": string(k)}, nil
}

func (token) RequireTransportSecurity() bool { return true }

package chaos

import (
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestUpgradeSecuresThePortsBetweenNodes upgrades the last release under load, with each way in which nodes can authenticate.
// TestUpgrade covers the nodes of one user on one machine. No call may fail, and a node must rejoin with a new disk afterwards.
func TestUpgradeSecuresThePortsBetweenNodes(t *testing.T) {
	t.Parallel()
	before := os.Getenv("FLOTILLA_LAST_RELEASE")
	if before == "" {
		before = releasedProgram(t)
	}
	skipIfItNeedsOutage(t, before)
	for name, certificates := range map[string]bool{"on separate machines": false, "with certificates": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			flags, trust := []string{"--data-shards", "1"}, []string(nil)
			if certificates {
				dir := process.Certificates(t, 3)
				flags, trust = append(flags, "--cert-dir", dir), []string{"--ca-file", filepath.Join(dir, "ca.crt")}
			}
			c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Flags: flags, Program: before})
			c.WaitReplicated(t, 0, 3, replicatedMax)
			c.Home.Program = ""
			p := startPulse(t, clusterKVs(t, c, 3))
			for i, node := range c.Nodes {
				stopReleased(t, node)
				node.Home = process.NewHome(t)                              // each has a join secret of its own
				node.Start(t, "--hold-upgrade", "--election-timeout", "6s") // a busy machine must not cause an election
				c.WaitReplicated(t, i, 3, replicatedMax)
			}
			u := &heldUpgrade{operate: func(args ...string) process.Result { return c.Operate(t, 0, append(args, trust...)...) }}
			u.awaitUpgraded(t)
			var plaintext net.Conn
			if !certificates {
				plaintext = requirePlaintext(t, c.PeerAddress(0), true)
			}

			stopPuts := startSingleAttempts(t, c)
			u.must(t, "upgrade", "finalize")
			require.EqualValues(t, machine.Level, u.status(t).Level)
			if !certificates {
				require.NoError(t, plaintext.SetDeadline(time.Now().Add(replicatedMax)))
				_, err := io.Copy(io.Discard, plaintext)
				require.NotErrorIs(t, err, os.ErrDeadlineExceeded, "an earlier plaintext connection stays open")
				for i := range c.Nodes {
					requirePlaintext(t, c.PeerAddress(i), false)
				}
			}
			require.Empty(t, stopPuts())

			c.Nodes[2].Stop(t)
			c.Nodes[2].Wipe(t)
			c.Nodes[2].Start(t)
			c.WaitReplicated(t, 0, 3, replicatedMax)
			calls, failed := p.end()
			require.Empty(t, failed)
			require.Positive(t, calls)
		})
	}
}

// requirePlaintext starts an HTTP/2 connection to a peer port without TLS, and checks whether the node responds.
func requirePlaintext(t *testing.T, address string, accepted bool) net.Conn {
	t.Helper()
	const preface, settings = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	conn, err := process.Dial(t.Context(), "tcp", address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	_, err = conn.Write([]byte(preface + settings))
	require.NoError(t, err)
	n, _ := conn.Read(make([]byte, 1))
	require.Equal(t, accepted, n > 0)
	return conn
}

// startSingleAttempts writes through every node over plain HTTP. Unlike an SDK, it hides no failure by retrying. stop returns the
// failures.
func startSingleAttempts(t *testing.T, c *process.Cluster) (stop func() []string) {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: c.TLS}}
	done, failures := make(chan struct{}), make([]string, len(c.Nodes))
	var writers sync.WaitGroup
	for i, url := range c.APIURLs(0) {
		writers.Go(func() {
			for tick := time.Tick(10 * time.Millisecond); failures[i] == ""; {
				select {
				case <-done:
					return
				case <-tick:
				}
				request, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, url+"/v1/kv/single", strings.NewReader("v")) // the URL is valid
				request.Header.Set("Authorization", "Bearer "+c.Info.APIKey)
				response, err := client.Do(request)
				if err != nil {
					failures[i] = err.Error()
					return
				}
				body, _ := io.ReadAll(response.Body)
				if response.Body.Close(); response.StatusCode != http.StatusOK {
					failures[i] = string(body)
				}
			}
		})
	}
	return func() []string {
		close(done)
		writers.Wait()
		client.CloseIdleConnections()
		return slices.DeleteFunc(failures, func(failure string) bool { return failure == "" })
	}
}

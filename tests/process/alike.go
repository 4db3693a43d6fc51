package process

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// NewAlike creates identically configured nodes without starting them. Each gets the flags, and a --join that lists all nodes.
func NewAlike(t *testing.T, nodes int, flags ...string) *Cluster {
	t.Helper()
	c := &Cluster{Home: NewHome(t), dir: t.TempDir(), cfg: ClusterConfig{Nodes: nodes, Flags: flags}}
	var all []string
	for i := range nodes {
		c.ports = append(c.ports, c.newPorts(t, i))
		all = append(all, c.PeerAddress(i))
	}
	for i := range nodes {
		p := &Process{Home: c.Home, DataDir: filepath.Join(c.dir, nodeName(i))}
		c.Nodes = append(c.Nodes, p)
		p.args = c.args(i, strings.Join(all, ","))
		t.Cleanup(func() { p.cleanup(t) })
	}
	return c
}

// WaitOutput waits until the node has printed a text since its last start.
func (p *Process) WaitOutput(t *testing.T, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(p.Output(), text) }, startTimeout, 10*time.Millisecond, "the node did not print %q", text)
}

package chaos

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	manifestFiles = "state/db/MANIFEST-*"
	lengthFile    = "raft/*/*/log-0/length"
)

// damageable lists the patterns of the files that may be damaged. A repeated pattern is chosen more often.
var damageable = []string{
	logFiles, logFiles, logFiles, lengthFile, "state/db/*.sst", "state/db/*.sst", "state/db/*.blob", manifestFiles, manifestFiles, storeFiles,
	"raft/*.*", "raft/*/*/snapshot-part-*/*/*/*", "[^t]*.json*", // every JSON file except the tenant's credentials
}

// A harm is a function that damages a file at an offset.
type harm func(c *faultyCluster, node int, path string, offset int64) error

func flipBit(c *faultyCluster, node int, path string, offset int64) error {
	c.logf("a bit flips at byte %d of %s", offset, path)
	return c.disk(node).FlipBit(path, 8*offset+c.random.Int64N(8))
}

func truncateFile(c *faultyCluster, node int, path string, offset int64) error {
	c.logf("%s is truncated to %d bytes", path, offset)
	return c.disk(node).Truncate(path, offset)
}

func deleteFile(c *faultyCluster, node int, path string, _ int64) error {
	c.logf("%s is deleted", path)
	return c.disk(node).Delete(path)
}

// damageFile damages one file that matches a pattern, if there is one. The returned function restores the file's original content.
func (c *faultyCluster) damageFile(node int, pattern string, how harm) (undo func()) {
	c.damaged[node] = true
	paths, err := filepath.Glob(filepath.Join(c.Nodes[node].DataDir, pattern))
	require.NoError(c.t, err)
	if len(paths) == 0 {
		return func() {}
	}
	path := pick(c.random, pick(c.random, paths...), paths[len(paths)-1]) // prefer the newest file
	content, err := os.ReadFile(path)
	used := bytes.TrimRight(content, "\x00")
	if len(used) == 0 {
		how = deleteFile
	}
	share := pick(c.random, 1, 0.05) // damage at the end of a file is the hardest to distinguish from a torn write
	offset := len(used) - 1 - int(c.random.Float64()*share*float64(len(used)))
	for offset > 0 && used[offset] == 0 { // most of a log is padding
		offset--
	}
	if err == nil {
		err = how(c, node, path, int64(offset))
	}
	if !errors.Is(err, fs.ErrNotExist) { // a running node may have deleted it
		require.NoError(c.t, err)
	}
	return func() { require.NoError(c.t, os.WriteFile(path, content, 0o600)) }
}

// lengthWindow is how long the recorded length of a log may lag behind its real length. After a power loss, damage to writes in that
// window looks like a torn write.
const lengthWindow = time.Second

// damage damages files on a minority of the voters, or on the non-voting node. The nodes may be running or stopped.
func (c *faultyCluster) damage() {
	c.writeBulk(2, 20<<10)
	if !c.oneIn(4) {
		c.flush()
		<-time.After(c.between(0, time.Second))
	}
	nodes := []int{1}
	if c.voters > 1 {
		nodes = c.victims()[:1+c.random.IntN(c.voters/2)]
	}
	for _, node := range nodes {
		switch c.random.IntN(5) {
		case 0:
			c.Nodes[node].Stop(c.t)
		case 1:
			c.kill(node)
		case 2:
			c.cutPower(node)
			<-time.After(lengthWindow)
		}
		c.damageFile(node, pick(c.random, damageable...), pick(c.random, flipBit, flipBit, truncateFile, deleteFile))
	}
	c.repair(nodes...)
}

// repair waits until the damage is repaired, so that the next fault starts from a healthy cluster.
func (c *faultyCluster) repair(nodes ...int) {
	c.heal()
	c.scrub()
	if c.oneIn(3) {
		<-time.After(c.between(0, 3*time.Second))
		c.cutPower(pick(c.random, nodes, c.victims())...)
	}
	poll(healMax, func() bool {
		c.heal()
		return c.scrub().Code == 0
	})
	c.requireIntact()
}

// damageWhileLagging writes while one node is down, and then damages the log of a second node. Those two nodes restart first, so the only
// intact copy of the writes is on the node that starts last.
func (c *faultyCluster) damageWhileLagging() {
	nodes := c.victims()
	lagging, damaged, intact := nodes[0], nodes[1], nodes[2]
	c.kill(lagging)
	require.True(c.t, poll(healMax, func() bool { return c.writeBulk(5, 100) }))
	<-time.After(lengthWindow)
	c.kill(damaged, intact)
	c.damageFile(damaged, logFiles, pick(c.random, flipBit, truncateFile, truncateFile, deleteFile))
	c.launch(lagging)
	c.launch(damaged)
	<-time.After(c.between(3*time.Second, 6*time.Second))
	c.repair(damaged)
}

// damageOnlyCopy damages a single-node cluster. The node must either lose no data, or exit without causing more damage. The
// original files are then restored.
func (c *faultyCluster) damageOnlyCopy() {
	node := c.Nodes[0]
	c.flush()
	<-time.After(c.between(0, time.Second))
	node.Stop(c.t)
	c.cutPower(0)
	undo := []func(){c.damageFile(0, pick(c.random, logFiles, logFiles, manifestFiles), pick(c.random, flipBit, truncateFile))}
	if c.oneIn(2) {
		undo = append(undo, c.damageFile(0, lengthFile, deleteFile))
	}
	c.launch(0)
	require.True(c.t, poll(healMax, func() bool { return node.HasEnded() || c.isReady(0) }), "the node neither starts nor exits")
	if !node.HasEnded() {
		require.True(c.t, c.writeBulk(1, 100), "the node is ready, but accepts no write")
		c.repair(0)
		return
	}
	require.Regexp(c.t, `(damaged.*`+node.DataDir+`|`+node.DataDir+`.*damaged).*(?i:restore|recover)`, node.Output())
	c.cutPower(0)
	for _, putBack := range undo {
		putBack()
	}
}

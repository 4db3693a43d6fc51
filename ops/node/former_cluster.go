package node

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/raft/transport"
)

// memberCallWait is how long a node listens for calls from a running cluster before it creates one. Nodes probe each member of
// their cluster once per second.
const memberCallWait = 2 * time.Second

// firstBytesWait is short, so that a silent caller, such as a TCP health check, does not hide a node's call.
const firstBytesWait = memberCallWait / 4

// A membershipNote remembers outside the data directory that a node with Config.Bootstrap belongs to a cluster with other nodes.
type membershipNote struct {
	DataDir   string   `json:"data_dir"`
	ClusterID string   `json:"cluster_id"`
	Peers     []string `json:"peers"`
}

// findFormerCluster decides what a node with Config.Bootstrap and an empty data directory does. It returns the ID of a cluster to
// rejoin, or "" if the node may create one. It fails on any sign that the node has lost its disk, because a second, empty cluster
// would look healthy and accept the writes of clients.
func (d *discovery) findFormerCluster(ctx context.Context) (id string, err error) {
	if !d.cfg.GuardBootstrap {
		return "", nil
	}
	if id, err = d.findRemembered(ctx, ""); id != "" || err != nil {
		return id, err
	}
	if file := d.formerCredential(); file != "" {
		return "", fmt.Errorf("the data directory %s is new, but %s belongs to an earlier cluster: to rejoin that cluster, replace --bootstrap with --join; "+
			"to create an empty cluster, move the files out of %s first", d.cfg.DataDir, file, d.cfg.CredentialsDir)
	}
	return "", d.checkNotExpected(ctx)
}

// findRemembered looks for the cluster in the node's membership note. It returns "" if there is no note, or if want is another cluster.
func (d *discovery) findRemembered(ctx context.Context, want string) (id string, err error) {
	path := d.notePath()
	text, err := os.ReadFile(path)
	if err != nil {
		return "", nil //nolint:nilerr // a note is not written where it could not be read
	}
	var note membershipNote
	if err := json.Unmarshal(text, &note); err != nil {
		return "", fmt.Errorf("read %s, which names this node's cluster: %w: replace --bootstrap with --join, or delete the file to create an empty cluster", path, err)
	}
	if want != "" && want != note.ClusterID {
		return "", nil
	}
	var found []*internalv1.HelloResponse
	if !d.cfg.standalone() {
		found, _ = d.peers.helloAll(ctx, note.Peers)
	}
	found = slices.DeleteFunc(found, func(other *internalv1.HelloResponse) bool {
		return other.GetClusterId() != note.ClusterID || !isAdmitted(other)
	})
	if len(found) == 0 {
		return "", fmt.Errorf("the data directory %s is empty, but this node belonged to cluster %s, whose other nodes do not respond at %s: "+
			"start them first, or replace --bootstrap with --join; if that cluster is gone, delete %s to create an empty one",
			d.cfg.DataDir, note.ClusterID, strings.Join(note.Peers, ", "), path)
	}
	d.log.Warn("the data directory is empty, but this node's cluster is running: rejoining it instead of creating one", "cluster", note.ClusterID)
	return d.clusterOf(found)
}

// formerCredential returns a credential that an earlier start has generated outside the data directory, or "".
func (d *discovery) formerCredential() string {
	if d.cfg.CredentialsDir == "" {
		return ""
	}
	for _, path := range generatedCredentials(d.cfg.CredentialsDir) {
		if resolvePath(path) != resolvePath(d.cfg.FirstOperatorFile) {
			return path
		}
	}
	return ""
}

// checkNotExpected fails if a running cluster has a member at this node's address. That is the only sign left if the whole machine
// was replaced. The join secret may be lost too, so the caller cannot be authenticated. It is enough that it calls the Raft port,
// which joining nodes never do.
func (d *discovery) checkNotExpected(ctx context.Context) error {
	if d.cfg.standalone() || strings.HasSuffix(d.cfg.ListenRaft, ":0") {
		return nil // no cluster can know this address
	}
	d.log.Info("checking that no running cluster expects this node before creating one")
	socket, deadline := &borrowedListener{Listener: d.ports.get(raftListener).socket}, time.Now().Add(memberCallWait)
	socket.setDeadline(deadline)
	defer socket.setDeadline(time.Time{})
	for {
		conn, err := socket.Accept()
		if err != nil { // the time is up; the Raft transport reports any other error
			return context.Cause(ctx)
		}
		_ = conn.SetDeadline(time.Now().Add(firstBytesWait)) // it fails only on a closed connection, which cannot be read either
		isNode := transport.StartsHandshake(conn)
		_ = conn.Close() // nothing was written
		if isNode {
			return fmt.Errorf("the data directory %s is new, but a running cluster has a node at %s, and calls it from %s: to rejoin that cluster, replace --bootstrap with --join; "+
				"to create a separate cluster, remove that node from it first, or choose another --listen-peer and --listen-raft",
				d.cfg.DataDir, d.ports.get(peerListener).address, conn.RemoteAddr())
		}
	}
}

// rememberMembership keeps the membership note up to date. A node without Config.Bootstrap needs none, because it never creates a
// cluster on its own. It still updates an existing note, which would otherwise name old addresses.
func (c *peerClient) rememberMembership(ctx context.Context) error {
	path := c.notePath()
	if _, err := os.Stat(path); path == "" || !c.cfg.Bootstrap && err != nil {
		return nil //nolint:nilerr // there is no note to update
	}
	var saved *membershipNote
	c.directory.OnChange(ctx, func(records *internalv1.Directory) {
		note := &membershipNote{DataDir: c.dir.Path(), ClusterID: c.clusterID()}
		for id, node := range records.GetNodes() {
			if id != c.id() && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
				note.Peers = append(note.Peers, node.GetPeerAddress())
			}
		}
		if slices.Sort(note.Peers); records.GetRevision() == 0 || saved != nil && slices.Equal(saved.Peers, note.Peers) {
			return
		}
		if saved = note; note.save(path) != nil {
			c.log.Warn("cannot record this node's cluster outside the data directory: replace --bootstrap with --join", "file", path)
		}
	})
	return nil
}

func (n *membershipNote) save(path string) error {
	if len(n.Peers) == 0 {
		if err := fsync.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := json.MarshalIndent(n, "", "  ")
	if err == nil {
		err = fsync.MkdirAll(filepath.Dir(path))
	}
	if err != nil {
		return err
	}
	return fsync.WriteFile(path, append(text, '\n'))
}

// notePath returns the path of the membership note, or "" if there is no place for it. Each data directory has its own.
func (n *localNode) notePath() string {
	if n.cfg.NotesDir == "" {
		return ""
	}
	dataDir, _ := filepath.Abs(n.cfg.DataDir) // it fails only without a working directory, and opening the directory reports that
	sum := sha256.Sum256([]byte(dataDir))
	return filepath.Join(n.cfg.NotesDir, fmt.Sprintf("member-%x.json", sum[:8]))
}

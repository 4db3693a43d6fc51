package node

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// levelPollInterval is how often a node that still uses plaintext asks other nodes for the feature level. If it has missed the
// change to LevelJoinSecret, they reject the connections through which it would read the catalog.
const levelPollInterval = 2 * time.Second

// agreeOnJoinSecret keeps the catalog's join secret one that all nodes have. Every node runs it.
//
// If all nodes have the same own secret, the cluster uses it, which is also how operators replace a secret. Otherwise, and only below
// LevelJoinSecret, a node that lacks the cluster's secret gets it from another node. If no node may send it, the node generates a
// new one. The level rises only once every node has the secret: see catalog.SetSupportedLevel.
func (r *registration) agreeOnJoinSecret(ctx context.Context) error {
	if r.peers.auth.keys == nil {
		return nil
	}
	select {
	case <-r.registered:
	case <-ctx.Done():
		return nil
	}
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + r.cfg.Name, Procedure: "join-secret"})
	r.directory.OnChange(ctx, func(*internalv1.Directory) {
		_ = retry(ctx, r.log, "agreeing on the join secret", r.settleJoinSecret) // it fails only if the node is stopping
	})
	return nil
}

// settleJoinSecret makes one attempt to bring this node's secrets and its record in line with the cluster.
func (r *registration) settleJoinSecret(ctx context.Context) error {
	keys, known := r.peers.auth.keys, r.directory.Records()
	id := known.GetCluster().GetJoinSecretId()
	lacks := func(d *internalv1.Directory, id string) bool {
		return d.GetCluster().GetLevel() < machine.LevelJoinSecret && !keys.Has(id)
	}
	recorded := proto.Equal(known.GetNodes()[r.id()].GetJoinSecret(), keys.Describe(id))
	if !r.isMember() || recorded && cluster.NextJoinSecret(known) == id && !lacks(known, id) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, registerTimeoutMax)
	defer cancel()
	return r.routing.catalog.SetJoinSecret(ctx, r.id(), func(d *internalv1.Directory) (id string, has *internalv1.NodeJoinSecret, err error) {
		id = cluster.NextJoinSecret(d)
		switch sources := cluster.JoinSecretSources(d); {
		case !lacks(d, id):
		case len(sources) > 0:
			err = r.peers.fetchJoinSecret(ctx, id, sources)
		default:
			id, err = keys.Generate()
		}
		return id, keys.Describe(id), err
	})
}

// fetchJoinSecret gets the secret with an ID from any of the given nodes.
func (c *peerClient) fetchJoinSecret(ctx context.Context, id string, sources []string) error {
	var addresses []string
	for _, node := range sources {
		addresses = append(addresses, c.peerAddress(node))
	}
	found, failed := c.helloAll(ctx, addresses)
	for _, response := range found {
		if encrypted := response.GetEncryptedJoinSecret(); encrypted != nil {
			err := c.auth.keys.Receive(id, encrypted)
			if err == nil {
				return c.auth.refresh()
			}
			failed = errors.Join(failed, err)
		}
	}
	return errors.Join(errors.New("no node has sent the join secret yet"), failed)
}

// shareJoinSecret returns the cluster's join secret, encrypted for a member that is waiting for it, or nil.
func (a *peerAuth) shareJoinSecret(nodeID string) []byte {
	records := a.directory.Records()
	node := records.GetNodes()[nodeID]
	if a.keys == nil || node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED || !cluster.AwaitsJoinSecret(node, records.GetCluster()) {
		return nil
	}
	encrypted, _ := a.keys.Share(records.GetCluster().GetJoinSecretId(), node.GetJoinSecret().GetRecipient()) // the caller asks other nodes too
	return encrypted
}

// pollLevel refreshes the directory from other nodes until the cluster has reached LevelJoinSecret.
func (c *peerClient) pollLevel(ctx context.Context) error {
	for c.auth.keys != nil && c.directory.Level() < machine.LevelJoinSecret && pacing.Sleep(ctx, levelPollInterval) {
		_, _ = c.refreshDirectory(ctx) // the link probes report unreachable nodes
	}
	return nil
}

package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/network/nodetls"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/tls/joinsecret"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// plaintextGrace is how long plaintext connections stay open at LevelJoinSecret. Other nodes need them to learn of the level, and to
// finish their calls.
const plaintextGrace = 10 * time.Second

// peerAuth secures the peer and Raft ports, with the node's certificate or else with a join secret.
type peerAuth struct {
	*localNode
	certs *certificates

	policy *nodetls.Policy     // nil on a standalone node
	keys   *joinsecret.Keyring // nil with a certificate

	mu sync.Mutex
	// client is the TLS configuration for outgoing connections, even while the policy uses plaintext.
	client *tls.Config
	// required is set once the cluster is known to have reached LevelJoinSecret.
	required bool
	// usedPlaintext is set if the policy has ever allowed plaintext.
	usedPlaintext atomic.Bool
}

// load reads or generates the join secret, if the node needs one.
func (a *peerAuth) load(context.Context) (_ func() error, err error) {
	if a.cfg.standalone() {
		return noStop, nil
	}
	own := a.certs.get(clusterCert())
	a.policy, a.client, a.required = nodetls.New(own.tls, own.clientTLS), own.clientTLS, own.tls != nil
	if own.tls != nil {
		return noStop, nil
	}
	file := a.cfg.JoinSecretFile
	a.keys, err = joinsecret.Open(joinsecret.Config{File: file, Optional: a.cfg.JoinSecretOptional, DataDir: a.cfg.DataDir, RootKeys: a.rootKeys, Log: a.log})
	if err != nil {
		return nil, fmt.Errorf("--join-secret-file: %w", err)
	}
	if file != "" && a.rootKeys != nil && isInside(file, a.cfg.DataDir) {
		a.log.Warn("the data directory contains the join secret: move it to another volume, and set --join-secret-file", "file", file)
	}
	return noStop, a.refresh()
}

// refresh adapts the policy to the directory's feature level and join secret. While the level is unknown, it requires TLS.
func (a *peerAuth) refresh() error {
	if a.keys == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	cluster := a.directory.Records().GetCluster()
	server, client, err := a.keys.TLS(cluster.GetJoinSecretId())
	if err != nil {
		return err
	}
	a.client, a.required = client, a.required || cluster.GetLevel() >= machine.LevelJoinSecret
	plaintext := !a.required && cluster.GetLevel() > 0 && a.cfg.allowsPlaintextPeers()
	a.usedPlaintext.CompareAndSwap(false, plaintext)
	a.policy.Set(server, client, plaintext)
	return nil
}

// helloSecurity returns the TLS configuration for a call to a node of unknown version, and whether that call may be repeated in
// plaintext. TLS comes first, because the cluster may have raised its level while this node was away.
func (a *peerAuth) helloSecurity() (_ *tls.Config, plaintext bool, err error) {
	err = a.refresh()
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.client, !a.required, err
}

// allowsPlaintextPeers reports whether the operator has accepted plaintext on the ports between nodes, or only this machine reaches them.
func (c Config) allowsPlaintextPeers() bool {
	isLocal := func(address string) bool {
		host, _, _ := net.SplitHostPort(address) // it has been validated
		return address == "" || isLoopback(host)
	}
	return c.Insecure || isLocal(c.ListenPeer) && isLocal(c.ListenRaft)
}

// check fails if the node cannot communicate with all nodes of the cluster that it has found.
func (a *peerAuth) check(isNew bool) error {
	if err := a.refresh(); err != nil || a.keys == nil {
		return err
	}
	records := a.directory.Records()
	level, id := records.GetCluster().GetLevel(), records.GetCluster().GetJoinSecretId()
	switch {
	case level == 0:
	case level < machine.LevelJoinSecret && !a.cfg.allowsPlaintextPeers():
		return fmt.Errorf("the cluster is at feature level %d, so its peer and Raft ports are not encrypted, and other machines can reach them: pass --insecure until the cluster is at level %d",
			level, machine.LevelJoinSecret)
	case level >= machine.LevelJoinSecret && id != "" && !a.keys.Has(id):
		for _, node := range records.GetNodes() {
			// All other nodes may have a new secret, which the cluster adopts once this node has registered.
			if node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED || node.GetName() == a.cfg.Name || a.keys.Has(node.GetJoinSecret().GetOwnId()) {
				continue
			}
			if isNew {
				return fmt.Errorf("the cluster uses the join secret %s, which this node lacks: %s", id, a.advice())
			}
			a.log.Error("this node lacks the cluster's join secret", "join_secret_id", id, "advice", a.advice())
			break
		}
	}
	return nil
}

// advice says what to check if other nodes reject this one.
func (a *peerAuth) advice() string {
	switch {
	case a.keys == nil:
		return "check that both nodes have certificates that are from the same CA and not revoked"
	case !a.keys.HasFile():
		return "set --join-secret-file to a copy of another node's join secret file, or of " + JoinSecretName + " in its data directory if it has no other"
	}
	return "copy another node's join secret file to " + a.cfg.JoinSecretFile + ", or use certificates on all nodes"
}

// describe returns the join secrets for the node's record, or nil if it uses none.
func (a *peerAuth) describe() *internalv1.NodeJoinSecret {
	if a.keys == nil {
		return nil
	}
	return a.keys.Describe(a.directory.Records().GetCluster().GetJoinSecretId())
}

// followJoinSecret applies each change of the feature level and of the cluster's join secret.
func (c *peerClient) followJoinSecret(ctx context.Context) (func() error, error) {
	a := c.auth
	if a.keys == nil {
		return noStop, nil
	}
	ended := make(chan struct{}) // closed when plaintext is no longer used
	follow := func(ctx context.Context) (err error) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		end := sync.OnceFunc(func() { close(ended) })
		c.directory.OnChange(ctx, func(records *internalv1.Directory) {
			if err = errors.Join(err, a.refresh()); err != nil {
				stop()
			}
			if err := a.keys.Copy(records.GetCluster().GetJoinSecretId()); err != nil {
				c.log.Warn("cannot copy the join secret to the data directory", "err", err)
			}
			if records.GetCluster().GetLevel() >= machine.LevelJoinSecret {
				end()
			}
		})
		return err
	}
	return c.life.background(ctx, follow, func(ctx context.Context) error {
		select {
		case <-ctx.Done():
		case <-ended:
			if a.usedPlaintext.Load() {
				c.endPlaintext(ctx)
			}
		}
		return nil
	}), nil
}

// endPlaintext moves this node's calls to TLS without interrupting any, and then closes the plaintext connections of other nodes.
func (c *peerClient) endPlaintext(ctx context.Context) {
	c.log.Info("the peer and Raft ports now require the join secret", "file", c.cfg.JoinSecretFile)
	for id := range c.directory.Nodes() {
		c.pool.Reconnect(id)
	}
	if pacing.Sleep(ctx, plaintextGrace) {
		c.auth.policy.ClosePlaintext()
	}
}
